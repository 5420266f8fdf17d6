// Schemathesis sends generated requests, valid and invalid. No answer may be a 5xx, and each must fit `openapi.json`.

import { execFile } from "node:child_process";
import { writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { promisify } from "node:util";
import { afterAll, expect, test } from "vitest";
import { Cluster, IS_FULL } from "./cluster";

const TOOLS = resolve("../../../target/tools/schemathesis");
const CHECKS = "not_a_server_error,response_schema_conformance,content_type_conformance";
const run = promisify(execFile);

const cluster = new Cluster();
afterAll(() => cluster.stop());

test.runIf(IS_FULL)("generated requests get answers that fit the description", { timeout: 600_000 }, async () => {
  await run("python3", ["-m", "venv", TOOLS]);
  await run(join(TOOLS, "bin/pip"), ["install", "--quiet", "schemathesis==4.32.5"]);
  const node = await cluster.add();
  await cluster.produce("t", [{ value: "one" }, { key_hex: "ff", value: null }]);
  await cluster.addGroup("g", "t");
  writeFileSync(join(cluster.folder, "schemathesis.toml"), '[parameters]\n"path.topic" = "t"\n"query.id" = "g"\n');
  const flags = [
    "--url",
    `${node.url}api/v1`,
    "--checks",
    CHECKS,
    "--phases",
    "coverage,fuzzing",
    "--max-examples",
    "25",
    "--seed",
    "1",
  ];
  const running = run(join(TOOLS, "bin/st"), ["run", resolve("../openapi.json"), ...flags], { cwd: cluster.folder });
  const { stdout, code } = await running.catch((error) => error);
  expect(code, stdout).toBeUndefined();
});
