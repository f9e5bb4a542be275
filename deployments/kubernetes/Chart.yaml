apiVersion: v2
name: penstock
description: A deployment workflow engine, its workers, and an optional NATS cluster
type: application
version: 0.1.0
home: https://github.com/penstock-cd/penstock
