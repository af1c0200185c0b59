"""Embeds chat messages for a classifier, a search and drift monitoring."""
# ruff: noqa: T201 (prints its results)

from importlib.resources import files

import pandas as pd
import yaml

import covey

corpus = sorted((files("chatterbot_corpus") / "data" / "english").iterdir(), key=str)
talks = [(it.name, talk) for it in corpus for talk in yaml.safe_load(it.read_bytes())["conversations"]]
frame = pd.DataFrame({"topic": name, "text": str(talk[0])} for name, talk in talks if isinstance(talk, list))
frame = frame.drop_duplicates("text").sample(frac=1, random_state=0)
frame = frame.assign(message_id=frame.index, is_trivia=frame.topic == "trivia.yml")
usual, coding = frame[frame.topic != "coding.yml"], frame[frame.topic == "coding.yml"]
held_out, stored = usual[:100], usual[100:400]

client = covey.start("text-data", python_runtime=True, timeout="2m")
client.table("messages", stored, key="message_id")
encoder = covey.OnnxEncoder("Xenova/all-MiniLM-L6-v2", pooling="mean", normalize=True, max_tokens=256)
version = client.log_model(encoder, name="minilm", example=stored[["text"]]).version
columns = {"embedding": "vector(384)", "is_trivia": "bool"}
client.apply(
    covey.Deployment(name="encoder", model="minilm", version=version),
    covey.FeatureView(name="vectors", entity="messages", columns=columns, event_key="message_id"),
    covey.Pipeline(name="embed", predict=covey.Predict("encoder", entities="messages", into="vectors")),
    covey.FeatureService(name="router", request={"embedding": "vector(384)"}),
)
client.wait_for_pipeline("embed", client.start_pipeline("embed")["number"])
spine = covey.Spine(view="vectors", since="2020-01-01", until="2100-01-01")
client.apply(covey.Dataset(name="router", service="router", spine=spine, label="is_trivia"))
parameters = {"c": 0.05, "iterations_max": 30}
model = client.train("router", algorithm="logistic_regression", parameters=parameters, model="router")
steps = [covey.Step("embedding", covey.Member("minilm", version=version))]
client.apply(covey.Deployment(name="router", model="router", version=model.version, steps=steps))
client.apply(covey.Monitor(name="router", deployment="router", window="1d", rows_min=50))

scores = client.predict("router", held_out, time=pd.Timestamp.now("UTC") - pd.Timedelta("1D"))
accuracy = ((scores["prediction"].to_numpy() > 0.5) == held_out.is_trivia).mean()
query = client.predict("encoder", {"text": "Can machines have feelings?"})["embedding"][0].as_py()
similar = frame.text[client.nearest("vectors", "embedding", vector=query, count=3)["message_id"].to_pylist()]
client.predict("router", coding)  # a topic that the classifier has not seen
print(f"Accuracy: {accuracy:.2f}", similar, client.drift("router", flush=True), sep="\n\n")
