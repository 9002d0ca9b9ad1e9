apiVersion: v2
name: conveyor
description: The Conveyor operator and its custom resources
type: application
version: 0.6.0
appVersion: 0.6.0
# For webhooks' match conditions.
kubeVersion: ">=1.30.0-0"
