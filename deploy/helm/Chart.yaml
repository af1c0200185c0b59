apiVersion: v2
name: covey
description: Feature store, model registry, trainer, model server and drift monitor in one replicated service
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.28.0-0"
