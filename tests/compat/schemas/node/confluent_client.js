// Confluent's client. Its index would also load the libraries of all clouds, so this file names the modules that it needs.
'use strict'

const { readFileSync } = require('fs')
const { createFileRegistry, fromBinary, fromJson, toJson } = require('@bufbuild/protobuf')
const { FileDescriptorSetSchema } = require('@bufbuild/protobuf/wkt')
const { SchemaRegistryClient } = require('@confluentinc/schemaregistry/dist/schemaregistry-client')
const { AvroDeserializer, AvroSerializer } = require('@confluentinc/schemaregistry/dist/serde/avro')
const { JsonDeserializer, JsonSerializer } = require('@confluentinc/schemaregistry/dist/serde/json')
const { ProtobufDeserializer, ProtobufSerializer } = require('@confluentinc/schemaregistry/dist/serde/protobuf')
const { HeaderSchemaIdSerializer, SerdeType } = require('@confluentinc/schemaregistry/dist/serde/serde')

const SERIALIZERS = { AVRO: AvroSerializer, JSON: JsonSerializer, PROTOBUF: ProtobufSerializer }
const DESERIALIZERS = { AVRO: AvroDeserializer, JSON: JsonDeserializer, PROTOBUF: ProtobufDeserializer }

module.exports = (job, { username, password }, httpsAgent) => {
  const client = new SchemaRegistryClient({
    baseURLs: [job.registry],
    basicAuthCredentials: { credentialsSource: 'USER_INFO', userInfo: `${username}:${password}` },
    createAxiosDefaults: { httpsAgent, proxy: false },
  })
  const types = createFileRegistry(fromBinary(FileDescriptorSetSchema, readFileSync(job.descriptors)))

  // The serializer for Protobuf registers a message's file and its imports. The others cannot register references.
  async function registration(topic) {
    if (topic.format === 'PROTOBUF') return { autoRegisterSchemas: true, registry: types }
    for (const { subject, text, references } of topic.schemas) {
      await client.register(subject, { schemaType: topic.format, schema: text, references })
    }
    return { useLatestVersion: true, validate: true }
  }

  // The deserializer asks for an indirect Protobuf import as text, and parses the answer as base64. It uses a cached answer, though.
  async function cacheImports(topic) {
    for (const { subject } of topic.schemas.slice(0, -1)) await client.getSchemaMetadata(subject, 1, true, 'serialized')
  }

  return {
    async serializer(topic) {
      const settings = { ...(await registration(topic)), schemaIdSerializer: topic.header ? HeaderSchemaIdSerializer : undefined }
      const serializer = new SERIALIZERS[topic.format](client, SerdeType.VALUE, settings)
      return async json => {
        const message = topic.format === 'PROTOBUF' ? fromJson(types.getMessage(topic.message), json) : json
        const headers = {}
        return { value: await serializer.serialize(topic.name, message, headers), headers }
      }
    },

    deserializer(topic) {
      const deserializer = new DESERIALIZERS[topic.format](client, SerdeType.VALUE, { validate: true })
      return async ({ value, headers }) => {
        if (topic.format === 'PROTOBUF') await cacheImports(topic)
        const message = await deserializer.deserialize(topic.name, value, headers)
        return topic.format === 'PROTOBUF' ? toJson(types.getMessage(message.$typeName), message) : message
      }
    },
  }
}
