apiVersion: v2
name: grapevine
description: A Loki-compatible log store, with agents that collect the logs of all pods
version: 0.8.0
appVersion: 0.8.0
kubeVersion: ">=1.25.0-0"
