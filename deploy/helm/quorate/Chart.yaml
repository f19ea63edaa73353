apiVersion: v2
name: quorate
description: A durable task queue, replicated with Raft. It needs no other service.
type: application
version: 0.12.0
appVersion: 0.12.0.dev0
kubeVersion: ">=1.30.0-0" # The first version that can wait before it stops a container (preStop.sleep).
