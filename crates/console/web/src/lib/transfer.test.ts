import { afterEach, expect, test, vi } from "vitest";
import { transfer } from "./transfer";

afterEach(() => void vi.useRealTimers().unstubAllGlobals());

/** The size of an answer that has one byte after each pause, or `undefined` if the transfer fails. */
async function received(pausesMs: number[]): Promise<number | undefined> {
  vi.useFakeTimers().stubGlobal("fetch", async (_: string, { signal }: RequestInit) => {
    const start = async (body: ReadableStreamDefaultController): Promise<void> => {
      for (const ms of pausesMs) {
        await new Promise((done) => setTimeout(done, ms));
        signal?.throwIfAborted();
        body.enqueue(new Uint8Array(1));
      }
      body.close();
    };
    return new Response(new ReadableStream({ start }));
  });
  const result = transfer("page", {}, 5000).catch(() => undefined);
  await vi.runAllTimersAsync();
  return (await result)?.[1].byteLength;
}

test("a slow answer arrives, and a silent one fails", async () => {
  expect(await received([4000, 4000, 4000])).toBe(3);
  expect(await received([1, 6000])).toBeUndefined();
});
