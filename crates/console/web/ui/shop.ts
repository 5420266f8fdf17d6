// The data of a small shop, for the tests and the pictures of the manual.

import type { Cluster } from "./cluster";

export const ORDERS = 1200;

export function order(number: number): { key: string; value: string } {
  const [customer, status] = [`c-${81700 + (number % 40)}`, number % 50 === 7 ? "declined" : "paid"];
  const value = `{"order":${9007199254740993n + BigInt(number)},"status":"${status}","amount":${(number % 90) + 1}.10,"customer":{"id":"${customer}"}}`;
  return { key: customer, value };
}

/** One order a second for the last 20 minutes, two more topics, and a group that has read nothing. */
export async function openShop(cluster: Cluster): Promise<void> {
  await cluster.run(["topic", "create", "orders", "payments", "shipments", "--partitions", "6"]);
  const now = Date.now();
  const headers = [{ key: "source", value: "web" }];
  const records = Array.from({ length: ORDERS }, (_, at) => ({
    ...order(at),
    headers,
    timestamp_ms: now - (ORDERS - at) * 1000,
  }));
  // A lag has the time of a whole batch, so no batch spans more than a minute.
  for (let at = 0; at < ORDERS; at += 60) await cluster.produce("orders", records.slice(at, at + 60));
  await cluster.addGroup("billing", "orders");
}
