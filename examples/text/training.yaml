# Apply it once `embed_messages` has run.
kind: Dataset
name: router
service: router
spine: {view: message_vectors, from: "2020-01-01", until: "2100-01-01"}
label: is_trivia
---
kind: Training
id: router-first
dataset: router
algorithm: logistic_regression
parameters: {c: 0.05, iterations_max: 30}
model: router
alias: champion
