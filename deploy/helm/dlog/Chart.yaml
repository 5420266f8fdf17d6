apiVersion: v2
name: dlog
description: DistributedLog, a distributed commit log that speaks the Kafka protocol
type: application
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.27.0-0"
