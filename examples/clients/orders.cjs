// Usage: node orders.cjs produce|consume TOPIC

const { readFileSync } = require("node:fs");
const { Kafka, logLevel, Partitioners } = require("kafkajs");

const { KAFKA_BOOTSTRAP = "127.0.0.1:9092", KAFKA_USER, KAFKA_PASSWORD, KAFKA_CA } = process.env;
const security = KAFKA_USER && {
  ssl: { ca: readFileSync(KAFKA_CA) },
  sasl: { mechanism: "scram-sha-256", username: KAFKA_USER, password: KAFKA_PASSWORD },
};
const kafka = new Kafka({ brokers: KAFKA_BOOTSTRAP.split(","), logLevel: logLevel.ERROR, ...security });

async function produce(topic) {
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner });
  await producer.connect();
  const messages = [1, 2, 3].map((number) => ({ key: `customer-${number}`, value: `order ${number}` }));
  await producer.send({ topic, messages });
  await producer.disconnect();
}

async function consume(topic) {
  const consumer = kafka.consumer({ groupId: "mail" });
  process.once("SIGINT", () => consumer.disconnect());
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  // The library commits a record after this function has returned.
  await consumer.run({ eachMessage: async ({ message }) => console.log(`${message.key} ${message.value}`) });
}

const [command, topic] = process.argv.slice(2);
({ produce, consume })[command](topic);
