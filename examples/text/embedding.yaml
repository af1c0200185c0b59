# Apply it once the model `minilm` is registered.
kind: Deployment
name: encoder
model: minilm
version: 1
---
# Add a `schedule` to embed new messages regularly.
kind: Pipeline
name: embed_messages
predict: {deployment: encoder, entities: messages, into: message_vectors}
