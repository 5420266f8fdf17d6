// The registry client of the kafkajs project.
'use strict'

const { SchemaRegistry } = require('@kafkajs/confluent-schema-registry')

module.exports = (job, auth, agent) => {
  const registry = new SchemaRegistry({ host: job.registry, auth, agent })
  return {
    async serializer(topic) {
      let id
      for (const { subject, text, references } of topic.schemas) {
        // Without `compatibility: null`, the client also sets the subject's level, which needs ALTER_CONFIGS.
        id = (await registry.register({ type: topic.format, schema: text, references }, { subject, compatibility: null })).id
      }
      const { message } = await registry.getSchema(id)
      return async json => ({ value: await registry.encode(id, topic.format === 'PROTOBUF' ? message.fromObject(json) : json) })
    },

    deserializer: () => record => registry.decode(record.value),
  }
}
