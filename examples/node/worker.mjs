// A queue worker that runs several jobs at a time, extends their locks, and finishes them before it exits.
//
//     npm ci
//     node worker.mjs jobs --group workers --parallel 4
//
// Replace `processJob` with your own code.

import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";
import grpc from "@grpc/grpc-js";
import protoLoader from "@grpc/proto-loader";

/**
 * @typedef {{ offset: string, key?: Buffer, value?: Buffer, oversized: { requiredMessageBytes: string } | null }} JobRecord
 * @typedef {{ id: string, topic: string, partition: number, record: JobRecord, deliveryCount: number, lockDurationMs: number }} Job
 * @typedef {{ job?: Job, result?: { error: { message: string } | null }, stopped?: object }} Response
 * @typedef {grpc.ClientDuplexStream<object, Response>} Call
 */

const definitions = protoLoader.loadSync("distributedlog/v1/queue.proto", {
  includeDirs: [fileURLToPath(new URL("../../proto", import.meta.url))],
  longs: String,
  defaults: true,
});
const service = /** @type {protoLoader.ServiceDefinition} */ (definitions["distributedlog.v1.QueueService"]);
const QueueService = grpc.makeGenericClientConstructor(service, "QueueService");

// A larger job arrives without its content, and is rejected.
const MAX_MESSAGE_BYTES = 4 << 20;
const OPTIONS = {
  // Detects a node that has stopped responding.
  "grpc.keepalive_time_ms": 5000,
  "grpc.keepalive_timeout_ms": 5000,
  "grpc.max_receive_message_length": MAX_MESSAGE_BYTES,
};
const RETRIABLE = [grpc.status.UNAVAILABLE, grpc.status.CANCELLED];

/** A retry cannot help, so the job becomes a dead letter. */
class InvalidJob extends Error {}

/**
 * In this example, the value is the number of seconds that the job takes.
 * @param {Job} job
 * @returns {Promise<void>}
 */
async function processJob(job) {
  const seconds = job.record.value?.toString() ?? "";
  if (!/^\d+$/.test(seconds)) throw new InvalidJob("the value is not a number");
  await sleep(Number(seconds) * 1000);
  console.log(`finished ${job.partition}/${job.record.offset} in attempt ${job.deliveryCount}`);
}

/**
 * @param {Call} call
 * @param {Job} job
 * @returns {Promise<void>}
 */
async function runJob(call, job) {
  const jobId = job.id;
  const extending = setInterval(() => call.write({ extend: { jobId } }), job.lockDurationMs / 3);
  try {
    const { oversized } = job.record;
    if (oversized) throw new InvalidJob(`the job needs a message limit of ${oversized.requiredMessageBytes} bytes`);
    await processJob(job);
    call.write({ accept: { jobId } });
  } catch (error) {
    if (error instanceof InvalidJob) {
      call.write({ reject: { jobId, reason: error.message } });
    } else {
      console.error(`attempt ${job.deliveryCount} failed:`, error);
      call.write({ release: { jobId } });
    }
  } finally {
    clearInterval(extending);
  }
}

/**
 * Runs jobs from one node until the stream ends.
 * @param {string} node
 * @param {object} start
 * @param {AbortSignal} stopping
 * @returns {Promise<void>}
 */
async function receive(node, start, stopping) {
  const client = new QueueService(node, grpc.credentials.createInsecure(), OPTIONS);
  /** @type {Call} */
  const call = client.receive();
  /** @type {Set<Promise<unknown>>} */
  const jobs = new Set();
  const stop = () => call.write({ stop: {} });
  call.write({ start });
  stopping.addEventListener("abort", stop);
  try {
    for await (const { job, result, stopped } of /** @type {AsyncIterable<Response>} */ (call)) {
      if (job) {
        /** @type {Promise<unknown>} */
        const running = runJob(call, job).then(() => jobs.delete(running));
        jobs.add(running);
      } else if (result?.error) {
        console.error(`a job may run again: ${result.error.message}`);
      } else if (stopped) {
        Promise.all(jobs).then(() => call.end());
      }
    }
  } finally {
    stopping.removeEventListener("abort", stop);
    // A new stream would otherwise exceed --parallel.
    await Promise.all(jobs);
    client.close();
  }
}

const { values, positionals: topics } = parseArgs({
  allowPositionals: true,
  options: {
    nodes: { type: "string", default: "127.0.0.1:9640" },
    group: { type: "string", default: "workers" },
    parallel: { type: "string", default: "1" },
  },
});
const stopping = new AbortController();
for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => stopping.abort());
const start = { topics, group: values.group, maxJobs: Number(values.parallel), maxMessageBytes: MAX_MESSAGE_BYTES };
const nodes = values.nodes.split(",");
for (let attempt = 0; !stopping.signal.aborted; attempt++) {
  const node = nodes[attempt % nodes.length];
  try {
    await receive(node, start, stopping.signal);
  } catch (error) {
    const { code, details } = /** @type {grpc.ServiceError} */ (error);
    if (!RETRIABLE.includes(code)) throw error;
    console.error(`${node}: ${details}; continuing on the next node`);
    await sleep(200);
  }
}
