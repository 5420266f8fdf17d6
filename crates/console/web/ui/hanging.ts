// Writes a transactional record that no coordinator knows of. No real client does that, so this file builds the request.

import { once } from "node:events";
import { connect } from "node:net";
import { expect } from "vitest";
import type { Node } from "./cluster";

function number(bytes: number, value: number): Buffer {
  return Buffer.from(
    BigInt.asUintN(bytes * 8, BigInt(value))
      .toString(16)
      .padStart(bytes * 2, "0"),
    "hex",
  );
}

function sized(bytes: number, ...parts: Buffer[]): Buffer {
  return Buffer.concat([number(bytes, Buffer.concat(parts).length), ...parts]);
}

function crc32c(bytes: Buffer): number {
  let crc = -1;
  for (const byte of bytes) {
    crc ^= byte;
    for (let bit = 0; bit < 8; bit++) crc = (crc >>> 1) ^ (crc & 1 ? 0x82f63b78 : 0);
  }
  return ~crc >>> 0;
}

/** The node must lead partition 0, and `transaction.partition.verification.enable` must be false. */
export async function writeHanging(node: Node, topic: string): Promise<void> {
  const [transactional, producerId, time] = [number(2, 16), number(8, 999_999), number(8, Date.now())];
  const record = Buffer.from([14, 0, 0, 0, 1, 2, 0x78, 0]);
  const checked = Buffer.concat([
    transactional,
    number(4, 0),
    time,
    time,
    producerId,
    number(2, 0),
    number(4, 0),
    number(4, 1),
    record,
  ]);
  const batch = [number(8, 0), sized(4, number(4, -1), number(1, 2), number(4, crc32c(checked)), checked)];
  const text = (name: string): Buffer => sized(2, Buffer.from(name));
  const head = [number(2, 0), number(2, 7), number(4, 1), text("careless"), text("lost"), number(2, -1), number(4, 30_000)];
  const socket = connect(Number(node.kafka.split(":")[1]), "127.0.0.1");
  socket.write(sized(4, ...head, number(4, 1), text(topic), number(4, 1), number(4, 0), sized(4, ...batch)));
  const [answer] = await once(socket, "data");
  socket.destroy();
  expect(answer.readInt16BE(22 + topic.length), "the error code").toBe(0);
}
