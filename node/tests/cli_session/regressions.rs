//! Regression tests for behaviour that surprised users.

use covey_testkit::terminal::Terminal;

pub(super) fn another_file_from_the_same_producer_is_not_a_duplicate(session: &Terminal) {
    let march = session.file(
        "march.csv",
        "shop,event_time,amount,sold_out\ns0,2024-03-01T12:00:00Z,50,false\n",
    );
    let next = session.json(&["feature", "push", "sales", "--file", &march, "--producer", "till"]);
    assert_eq!(next["accepted"], 1);
    let row = session.json(&[
        "feature",
        "get",
        "demand",
        "--row",
        "shop=s0",
        "amount=3",
        "--as-of",
        "2024-03-01T13:00:00Z",
        "--consistency",
        "linearizable",
    ]);
    assert_eq!(
        row[0]["value"], 50.0,
        "another file from the same producer is not a duplicate: {row}"
    );
}

pub(super) fn a_file_that_is_pushed_again_sends_only_what_is_missing(session: &Terminal) {
    let april =
        "shop,event_time,amount,sold_out\ns0,2024-04-01T12:00:00Z,5,false\ns0,2024-04-01T12:00:00Z,5,false\n";
    let pushed = |rows: &str, extra_args: &[&str]| {
        let file = session.file("april.csv", rows);
        let push = ["feature", "push", "sales", "--file", &file, "--batch-size", "1"];
        let response = session.json(&[&push, extra_args].concat());
        (response["accepted"].clone(), response["present"].clone())
    };
    assert_eq!(
        pushed(april, &[]),
        (2.into(), 0.into()),
        "equal rows are two sales"
    );
    assert_eq!(pushed(april, &[]), (0.into(), 2.into()));
    let corrected = april.replacen(",5,", ",6,", 1) + "s0,2024-04-01T12:00:00Z,5,false\n";
    assert_eq!(
        pushed(&corrected, &[]),
        (1.into(), 2.into()),
        "the sale of 6 is new, and both sales of 5 are already stored"
    );
    assert_eq!(pushed(april, &["--count-again"]), (2.into(), 0.into()));
}

pub(super) fn a_training_set_with_a_changed_definition_is_rebuilt(session: &Terminal) {
    let planned = |until: &str| {
        let definition = format!(
            "kind: Dataset\nname: demand\nservice: demand\nlabel: sold_out\nspine: {{view: sales, from: \"2024-01-01T00:00:00Z\", \
             until: \"{until}T00:00:00Z\"}}\n"
        );
        let file = session.file("dataset.yaml", &definition);
        session.json(&["apply", "--dry-run", "-f", &file])[0]["change"].clone()
    };
    assert_eq!(
        (planned("2024-02-01"), planned("2024-01-20")),
        ("unchanged".into(), "update".into()),
        "a training set with another specification is built again"
    );
}

pub(super) fn numeric_looking_ids_stay_strings(session: &Terminal) {
    let input = session.file("numbered.csv", "id,shop,amount\n007,s3,12\n");
    let predict = ["predict", "demand", "--file", input.as_str(), "--id-column", "id"];
    session.json(&predict);
    session.json(&["drift", "flush", "demand"]);
    let numbers = session.file("numbers.csv", "id,label\n007,1\n7,0\n");
    let joined = session.json(&["label", "push", "demand", "--file", &numbers]);
    assert_eq!(
        (&joined["joined"], &joined["without_prediction"]),
        (&1.into(), &1.into()),
        "an ID is a string even if it looks like a number"
    );
}

pub(super) fn a_deployment_is_ready_only_when_it_serves_the_requested_version(session: &Terminal) {
    let stale = [
        "deploy", "demand", "--model", "demand", "--alias", "nobody", "--wait", "1s",
    ];
    let output = session.run(&stale);
    assert!(
        !output.status.success(),
        "replicas that still serve the previous version are not ready"
    );
}
