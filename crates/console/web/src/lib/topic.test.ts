import { expect, test } from "vitest";
import { checksRecords, cleanupText } from "./topic";

test.each([
  ["delete", "604800000", "-1", "retention 7 d · cleanup policy delete"],
  ["delete", "3600000", "1073741824", "retention 1 h or 1.0 GiB per partition · cleanup policy delete"],
  ["delete", "-1", "9223372036854775807", "retention unlimited · cleanup policy delete"],
  ["compact", "604800000", "1024", "retention unlimited · cleanup policy compact"],
  ["compact, delete", "-1", "0", "retention 0 B per partition · cleanup policy compact, delete"],
  ["", "604800000", "-1", "retention unlimited · cleanup policy none"],
])("the policy %j with %s ms and %s bytes", (policy, ms, bytes, text) => {
  expect(cleanupText({ "cleanup.policy": policy, "retention.ms": ms, "retention.bytes": bytes })).toBe(text);
});

test.each([
  ["dlog.schema.check", "off", false],
  ["dlog.schema.check", "id", true],
  ["dlog.schema.check.key", "payload", true],
  ["dlog.append.condition", "optional", false],
  ["dlog.append.condition", "required", true],
])("%s=%s rejects plain text: %s", (name, value, rejects) => {
  expect(checksRecords({ [name]: value })).toBe(rejects);
});
