// The overview of a cluster without topics: commands that send a record, and the records as they arrive.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { useIsDisabled } from "../api/settings";
import type { Overview } from "../api/types";
import { dlog, session, useView } from "../frame/state";
import { topicHref } from "../lib/address";
import { commandLine } from "../lib/shell";
import { firstTopic } from "../lib/topic";
import { Action, Copy, Head, Panel } from "../parts/layout";
import { Problems } from "./problems";
import { ProduceDialog } from "./records/produce";
import { useReader } from "./records/reader";
import { RecordTable } from "./records/table";

const TOPIC = "greetings";
const SHOWN_RECORDS = 8;

export function FirstMinute({ totals }: { totals: Overview }): JSX.Element {
  const topic = firstTopic(totals);
  useView("Overview", topic ? dlog("consume", [topic], { "--from": "beginning" }) : dlog("topic list"));
  const [isProducing, setIsProducing] = useState(false);
  const broker = session.value?.bootstrap ?? "127.0.0.1:9092";
  const mustCreate = useIsDisabled("auto.create.topics.enable") && topic !== TOPIC;
  const examples = [
    ...(mustCreate ? ([["First create the topic", `${dlog("topic create", [TOPIC])}`]] as const) : []),
    ["From a terminal", `echo hello | ${dlog("produce", [TOPIC])}`],
    ["With kcat", `echo hello | ${commandLine("kcat -P", [], { "-b": broker, "-t": TOPIC })}`],
    [
      "From Python",
      `from kafka import KafkaProducer\np = KafkaProducer(bootstrap_servers=${JSON.stringify(broker)})\np.send("${TOPIC}", b"hello").get()`,
    ],
  ] as const;
  return (
    <div class="first">
      <Head
        title={
          topic
            ? "The first topic exists."
            : `The cluster is running and has no topics yet${totals.topic_count > 0 ? ", except that of the schema registry" : ""}.`
        }
        facts={`Every Kafka client works with ${broker}. Records appear here when they arrive.`}
      />
      <Problems totals={totals} />
      <div class="halves">
        <Panel>
          {examples.map(([title, text]) => (
            <div key={title} class="item">
              <div class="row">
                <h2 class="grow">{title}</h2>
                <Copy text={text} />
              </div>
              <pre class="well">{text}</pre>
            </div>
          ))}
        </Panel>
        <Panel
          title={topic ? <a href={topicHref(topic)}>{topic}</a> : "Records"}
          tools={<Action onClick={() => setIsProducing(true)}>Produce…</Action>}
        >
          {topic ? <Arrivals key={topic} topic={topic} /> : <p class="empty">Waiting for the first record.</p>}
        </Panel>
      </div>
      {isProducing && <ProduceDialog topic={topic ?? TOPIC} onClose={() => setIsProducing(false)} />}
    </div>
  );
}

function Arrivals({ topic }: { topic: string }): JSX.Element {
  const { records } = useReader(topic, { order: "live", from_offset: "0" });
  return <RecordTable topic={topic} records={records.slice(0, SHOWN_RECORDS)} query={{}} empty="Waiting for the first record." />;
}
