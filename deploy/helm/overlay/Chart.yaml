apiVersion: v2
name: overlay
description: Pod network and Services for Kubernetes, by eBPF over VXLAN
type: application
version: 0.1.0
appVersion: 0.1.0
