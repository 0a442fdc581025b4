apiVersion: v2
name: overlay
description: eBPF VXLAN pod network and Service proxy for Kubernetes
type: application
version: 0.5.0
appVersion: 0.5.0
