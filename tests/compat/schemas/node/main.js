// The clients in JavaScript of `cargo xtask schemas`: `main.js confluent` or `main.js kafkajs`. kafkajs carries the bytes for both.
// tests/clients/src/schemas/job.rs defines the input and the output.
'use strict'

const { readFileSync } = require('fs')
const { Agent } = require('https')
const { Kafka, logLevel } = require('kafkajs')

const { COMPAT_CA, COMPAT_MECHANISM, COMPAT_USER: username, COMPAT_PASSWORD: password } = process.env
const ca = readFileSync(COMPAT_CA, 'utf8')

// Resolves to the expected number of records from each topic.
async function fetch(kafka, job) {
  const records = new Map(job.topics.map(topic => [topic.name, []]))
  const consumer = kafka.consumer({ groupId: job.group, maxWaitTimeInMs: 100 })
  await consumer.connect()
  await consumer.subscribe({ topics: [...records.keys()], fromBeginning: true })
  await new Promise((resolve, reject) => {
    const eachMessage = async ({ topic, message }) => {
      records.get(topic).push(message)
      if (job.topics.every(({ name, count }) => records.get(name).length >= count)) resolve()
    }
    consumer.on(consumer.events.CRASH, ({ payload }) => payload.restart || reject(payload.error))
    consumer.run({ autoCommit: false, eachMessage }).catch(reject)
  })
  await consumer.disconnect()
  return records
}

async function write(library, producer, topic) {
  const serialize = await library.serializer(topic)
  const messages = []
  for (const value of topic.values) messages.push(await serialize(value))
  await producer.connect()
  await producer.send({ topic: topic.name, messages })
  return { records: messages.map(({ value }) => value.toString('base64')) }
}

async function decode(library, topic, records) {
  const deserialize = library.deserializer(topic)
  const values = []
  for (const record of records) values.push(await deserialize(record))
  return { values }
}

async function main() {
  const job = JSON.parse(readFileSync(0, 'utf8'))
  const library = require(`./${process.argv[2]}_client`)(job, { username, password }, new Agent({ ca }))
  const kafka = new Kafka({
    brokers: job.bootstrap.split(','),
    ssl: { ca: [ca] },
    sasl: { mechanism: COMPAT_MECHANISM.toLowerCase(), username, password },
    logLevel: logLevel.NOTHING,
  })
  const producer = kafka.producer({ allowAutoTopicCreation: false })
  const fetched = job.mode === 'read' ? await fetch(kafka, job) : null
  const act = {
    write: topic => write(library, producer, topic),
    read: topic => decode(library, topic, fetched.get(topic.name)),
    decode: topic => decode(library, topic, topic.records.map(text => ({ value: Buffer.from(text, 'base64') }))),
  }[job.mode]
  const answers = []
  for (const topic of job.topics) {
    answers.push(await act(topic).catch(error => ({ error: error.message, status: error.status })))
  }
  await producer.disconnect()
  console.log(JSON.stringify(answers))
}

main().catch(error => {
  console.error(error)
  process.exit(1)
})
