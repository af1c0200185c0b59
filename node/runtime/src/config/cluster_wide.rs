//! The settings that should be the same on every node, for comparing them.

use std::collections::BTreeMap;

use super::Config;

impl Config {
    /// These settings by the names of their options, without secrets.
    pub fn cluster_wide_settings(&self) -> BTreeMap<String, String> {
        let is_on = |on: bool| if on { "on" } else { "off" }.to_owned();
        let issuers = self.issuers.all().iter().map(|issuer| issuer.settings());
        let mut issuers: Vec<String> = issuers
            .map(|it| format!("{}{}", it.prefix, it.issuers().join(",")))
            .collect();
        issuers.sort();
        let settings = [
            ("dead-after", format!("{}s", self.dead_after.as_secs())),
            ("max-clock-skew", format!("{}ms", self.max_clock_skew.as_millis())),
            ("tls-cert", is_on(self.tls.is_some())),
            ("key-file", is_on(self.key.is_some())),
            (
                "jwt-issuer",
                if issuers.is_empty() { is_on(false) } else { issuers.join(" ") },
            ),
            (
                "alert-receivers",
                self.receivers.names().collect::<Vec<_>>().join(" "),
            ),
            (
                "connections",
                self.connections.names().collect::<Vec<_>>().join(" "),
            ),
            ("allow-external-models", is_on(self.allow_external_models)),
            ("python-runtime", is_on(self.python_runtime.is_some())),
            ("finalize-upgrades", is_on(self.finalize_upgrades)),
            ("without-authentication", is_on(self.without_authentication)),
        ];
        settings.map(|(name, value)| (name.to_owned(), value)).into()
    }
}
