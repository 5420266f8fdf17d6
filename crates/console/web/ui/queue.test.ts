// Share groups: their records by state, the record that blocks them, and dead letters that go back.

import { afterAll, beforeAll, expect, test } from "vitest";
import type { Causes, GroupList } from "../src/api/types";
import { button, check, go, open, rows, shows } from "./browser";
import { api, Cluster } from "./cluster";

const cluster = new Cluster();
const url = (fragment: string) => cluster.node(1).url + fragment;
const run = (command: string) => cluster.run(command.split(" "));
const LETTERS = "errors.deadletterqueue";
beforeAll(() => cluster.add(["--offsets-topic-num-partitions", "2", "--share-coordinator-state-topic-num-partitions", "2"]));
afterAll(() => cluster.stop());

/** Creates a topic, a topic for its dead letters, and the settings of a group. All three have the same name. */
async function addQueue(name: string, settings: string[]): Promise<void> {
  await run(`topic create ${name}`);
  await run(`topic create dlq.${name} --config ${LETTERS}.group.enable=true`);
  const all = ["share.auto.offset.reset=earliest", `${LETTERS}.topic.name=dlq.${name}`, ...settings];
  await run(`group config ${name} --set ${all.join(" --set ")}`);
}

async function untilLetters(name: string, count: number): Promise<void> {
  await run(`consume dlq.${name} --from beginning --follow --count ${count}`);
}

test("the page and the command name the same records, and the key that blocks them", async () => {
  await addQueue("jobs", ["dlog.share.order=key", "dlog.share.retry.backoff.ms=10m"]);
  const [key, timestamp_ms] = ["<b>c-7\u001b", Date.now() - 600_000];
  await cluster.produce("jobs", [{ key: "bad", value: "v", timestamp_ms }]);
  await run("consume jobs --share-group jobs --count 1 --acknowledge reject");
  await untilLetters("jobs", 1);
  await cluster.produce("jobs", Array(4).fill({ key, value: "v", timestamp_ms }));
  cluster.begin("consume jobs --share-group jobs --acknowledge release".split(" "));
  const page = await open(url("#/group?id=jobs"));
  await shows(page.locator("[data-kind=backoff]"), "Records of jobs-0 wait for a retry");
  const facts = page.locator("dl.facts");
  await shows(
    facts,
    /Waiting\s+4 · 0 ready · 1 not due · 3 behind their key\s+Locked\s+0\s+Dead\s+0 .*\s1 dead letter in dlq\.jobs/s,
  );
  await shows(facts, "Offset 1 of jobs-0, with the key <b>c-7⟨U+001B⟩, has failed in attempt 1");
  await shows(page, /dlog\.share\.retry\.backoff\.ms\s+600000/);
  await check(page, "queue");
  const printed = await run("group why jobs");
  expect(printed).toContain("Offset 1 of jobs-0, with the key <b>c-7\\u{1b}, has failed in attempt 1");
  expect(printed).toContain("4 waiting (0 ready, 1 not due, 3 behind their key), 0 locked, 0 waiting to be dead-lettered");
  expect(printed).toContain("Dead letters go to dlq.jobs, which has 1 record, including any of other groups");
  await page.getByRole("link", { name: "1 dead letter in dlq.jobs" }).click();
  await expect.poll(() => rows(page, "Records").count()).toBe(1);
});

test("delays that fill the window are no lack of members", async () => {
  await addQueue("later", ["dlog.share.delay.header=at", "dlog.share.window.records=100"]);
  await cluster.produce("later", Array(150).fill({ value: "v", headers: { at: String(Date.now() + 3_600_000) } }));
  cluster.begin("consume later --share-group later".split(" "));
  const page = await open(url("#/group?id=later"));
  await shows(page.locator(".cause h3"), /^Records of later-0 wait for their delay\.\s+The window of later-0 is full\.$/);
  await shows(
    page.locator("dl.facts"),
    /Waiting\s+150 · 0 ready · 100 not due · 50 beyond the window.*Offset 0 of later-0 is delayed for another \d+ min/s,
  );
  await shows(page, "holds at most 100 unfinished records. The 50 after them cannot be delivered yet");
  await check(page, "queue-delay");
});

test("jobs count as lag only from the time at which they are due", async () => {
  await addQueue("timed", ["dlog.share.delay.header=at"]);
  const job = (inMs: number) => ({
    value: "v",
    timestamp_ms: Date.now() - 3_600_000,
    headers: { at: String(Date.now() + inMs) },
  });
  const lag = async () => (await api<GroupList>(cluster.node(1), "groups?filter=timed")).groups[0]?.lag;
  await cluster.produce("timed", [job(3_600_000), job(3_600_000)]);
  await run("group reset-offsets timed --share --topic timed --to-earliest --execute");
  const page = await open(url("#/group?id=timed"));
  await expect.poll(lag).toMatchObject({ records: "2", is_behind: false });
  await shows(page.locator("h1"), "has no members and 2 records not yet due.");
  expect((await api<Causes>(cluster.node(1), "group/why?id=timed")).verdict).toBe("healthy");
  await check(page, "queue-not-due");

  await cluster.produce("timed", [job(-300_000)]);
  await shows(page.locator("h1"), /a lag of at most [56] min/);
  await shows(page.locator("dl.facts"), /Waiting\s+3 · 1 ready · 2 not due/);
  await go(page, "#/groups?filter=timed");
  await shows(rows(page, "Groups"), /[56] min.* behind\s+3 \(2 not due\)/);
});

test("the dead count leaves out other groups and redriven letters, and a plan without the history shows its duplicates", async () => {
  await addQueue("bills", [`${LETTERS}.copy.record.enable=true`]);
  await run(`group config audit --set share.auto.offset.reset=earliest --set ${LETTERS}.topic.name=dlq.bills`);
  await cluster.produce(
    "bills",
    ["a", "b", "c"].map((value) => ({ key: value, value })),
  );
  for (const group of ["bills", "audit"]) await run(`consume bills --share-group ${group} --count 3 --acknowledge reject`);
  await untilLetters("bills", 6);
  await run("topic redrive dlq.bills --group bills --key a --execute");
  const page = await open(url("#/group?id=bills"));
  await shows(page.locator("dl.facts"), /Waiting\s+1 · 1 ready.*\s2 dead letters in dlq\.bills · 1 more sent back/s);
  await check(page, "queue-dead");

  await go(page, "#/topics/dlq.bills/records?key=a");
  await button(page, "Select all 1").click();
  await button(page, "Send 1 to…").click();
  const dialog = page.getByRole("dialog");
  await shows(dialog, "There is nothing to send back.");
  expect(await button(page, "Send").isDisabled()).toBe(true);
  await dialog.getByLabel("Ignore the history").check();
  await shows(dialog, /1 record to bills.*This duplicates 1 record/s);
  expect(await dialog.innerText()).not.toContain("nothing to send");
  await check(page, "redrive-duplicates");
  await button(page, "Send").click();
  await shows(page, "1 record sent to bills.");
});

test("a group without a dead-letter topic shows its automatic one, or that it discards jobs", async () => {
  await run("group config plain --set share.auto.offset.reset=earliest");
  await cluster.produce("plain", [{ value: "v" }]);
  await run("consume plain --share-group plain --count 1 --acknowledge reject");
  const page = await open(url("#/group?id=plain"));
  await page.getByRole("link", { name: "1 dead letter in dlq.plain.auto" }).click();
  await button(page, "Select all 1").click();
  await button(page, "Send 1 to…").click();
  await button(page, "Send").click();
  await shows(page, "1 record sent to plain.");
  await go(page, "#/group?id=plain");
  await shows(page.locator("dl.facts"), "0 dead letters in dlq.plain.auto · 1 more sent back");
  await run("group config plain --set dlog.share.auto.dead.letters.enable=false");
  await shows(page, "Failed jobs are discarded");
});

test("a letter that cannot be written shows its error", async () => {
  await addQueue("stuck", []);
  await run("topic delete dlq.stuck");
  await cluster.produce("stuck", [{ value: "v" }]);
  await run("consume stuck --share-group stuck --count 1 --acknowledge reject");
  const page = await open(url("#/group?id=stuck"));
  await shows(
    page.locator(".cause"),
    /^\s*Dead letters of stuck-0 cannot be written.*Writing 1 dead letter has failed: .*dlq\.stuck/s,
  );
  await shows(page.locator("dl.facts"), /Waiting\s+0\s+Locked\s+0\s+Dead\s+1 waiting to be dead-lettered/);
});

test("letters go back without their headers, and those without a copy take the original", async () => {
  await addQueue("mails", ["dlog.share.delay.header=at"]);
  const mail = (value: string, at: string) => ({ key: `k-${value}`, value, headers: { trace: "7", at } });
  await cluster.produce("mails", [mail("deleted", "1"), mail("plain", "1")]);
  await run("consume mails --share-group mails --count 2 --acknowledge reject");
  await untilLetters("mails", 2);
  await run(`group config mails --set ${LETTERS}.copy.record.enable=true`);
  await cluster.produce("mails", [mail("late", "tomorrow"), mail("copied", "1")]);
  await run("consume mails --share-group mails --count 1 --acknowledge reject");
  await untilLetters("mails", 4);
  await run("topic delete-records mails --before 1 --execute");
  await cluster.produce("dlq.mails", [{ headers: { "__dlq.errors.topic": "mails", "__dlq.errors.offset": "<i>" } }]);

  const page = await open(url("#/topics/dlq.mails"));
  await button(page, "Select all 5").click();
  await button(page, "Send 5 to…").click();
  const dialog = page.getByRole("dialog");
  await shows(dialog, /3 records to mails.*1 record without a copy.*invalid delay header: 1 record.*All other groups/s);
  await shows(dialog, /original in mails was deleted.*specify no partition and offset/s);
  await check(page, "queue-send-back");
  await button(page, "Send").click();
  await shows(page, "3 records sent to mails.");
  const sent = await cluster.run(["consume", "mails", "--from", "4", "--template", "%k %v %h\\n"]);
  const expected = ["k-copied copied trace=7,at=1", "k-late late trace=7", "k-plain plain trace=7,at=1"];
  expect(sent.trim().split("\n").toSorted()).toEqual(expected);
});
