//! Labels that arrive before their predictions are known, and labels that arrive twice.

use crate::served::shop::{label, open, user_of, visit};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_early_label_waits_for_its_prediction_and_a_duplicate_is_not_unmatched() {
    let (_nodes, shop) = open().await;
    let user = |visit| format!("u{}", user_of(visit));
    let counts = label(&shop, &[("early-0", true), ("early-1", false), ("nobody", true)]);
    assert_eq!(
        (
            &counts["joined"],
            &counts["without_prediction"],
            &counts["waiting"]
        ),
        (&0.into(), &3.into(), &3.into())
    );
    visit(&shop, "early", 3, Some("2024-07-01"), user);
    shop.json(&["drift", "flush", "buys"]);
    let labels = || shop.json(&["drift", "performance", "buys"])[0]["labels"].clone();
    assert_eq!(labels(), 2, "both labels are joined to their predictions");

    let counts = label(&shop, &[("early-0", true), ("early-2", true), ("nobody", true)]);
    assert_eq!(
        (
            &counts["joined"],
            &counts["without_prediction"],
            &counts["came_before"]
        ),
        (&1.into(), &0.into(), &2.into())
    );
    assert_eq!(labels(), 3);
}
