// A request whose time limit applies to silence, so that a large answer also arrives over a slow link.

/** The slowest upload that succeeds: 100 kB/s. A browser does not report the progress of a request's body. */
const MIN_BYTES_PER_MS = 100;

/** Returns the answer and its body. Fails when no byte has arrived for `silenceMs`. */
export async function transfer(url: string, request: RequestInit, silenceMs: number): Promise<[Response, ArrayBuffer]> {
  const silent = new AbortController();
  const uploadMs = typeof request.body === "string" ? new TextEncoder().encode(request.body).length / MIN_BYTES_PER_MS : 0;
  let timer = setTimeout(() => silent.abort(), silenceMs + uploadMs);
  try {
    const signal = request.signal ? AbortSignal.any([request.signal, silent.signal]) : silent.signal;
    const answer = await fetch(url, { ...request, signal });
    const [reader, chunks] = [answer.body?.getReader(), [] as BlobPart[]];
    for (;;) {
      clearTimeout(timer);
      timer = setTimeout(() => silent.abort(), silenceMs);
      const chunk = (await reader?.read())?.value;
      if (!chunk) break;
      chunks.push(chunk);
    }
    const body = await new Blob(chunks).arrayBuffer();
    // The caller may have stopped after the last byte.
    request.signal?.throwIfAborted();
    return [answer, body];
  } finally {
    clearTimeout(timer);
  }
}
