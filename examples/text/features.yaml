kind: Entity
name: message
join_keys:
  - {name: message_id, type: int64}
---
kind: FeatureView
name: messages
entity: message
columns:
  - {name: text, type: string}
  - {name: is_trivia, type: bool}
---
# The vectors of version 1 of the encoder. Give another version its own view.
kind: FeatureView
name: message_vectors
entity: message
# Each run replaces a message's row. Without this, training sets would have one copy per run.
event_key: model_version
columns:
  - {name: embedding, type: vector(384)}
  - {name: is_trivia, type: bool}
  - {name: model_version, type: int64, nullable: false}
---
# In a training set, `embedding` comes from the spine. In the deployment, a step computes it.
kind: FeatureService
name: router
request:
  - {name: embedding, type: vector(384)}
