// Starts the image with the Kafka module of Testcontainers, and sends a record through it.
const { KafkaContainer } = require("@testcontainers/kafka");
const { Kafka, logLevel } = require("kafkajs");

async function main() {
  const container = await new KafkaContainer(process.argv[2]).start();
  const kafka = new Kafka({ brokers: [`${container.getHost()}:${container.getMappedPort(9093)}`], logLevel: logLevel.ERROR });
  const producer = kafka.producer();
  await producer.connect();
  await producer.send({ topic: "orders", messages: [{ value: "placed" }] });
  const consumer = kafka.consumer({ groupId: "test", maxWaitTimeInMs: 100 });
  await consumer.subscribe({ topic: "orders", fromBeginning: true });
  const value = await new Promise((resolve) => consumer.run({ eachMessage: async ({ message }) => resolve(message.value) }));
  console.log(`received ${value}`);
  await Promise.all([producer.disconnect(), consumer.disconnect()]);
  await container.stop();
}

main();
