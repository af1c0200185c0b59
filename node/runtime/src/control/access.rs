//! This node's copy of the access control state: authentication settings, roles, bindings and tokens.

use std::collections::HashMap;
use std::ops::ControlFlow;

use covey_state::access::{AccessSettings, ApiToken, Rules, WorkOwner};
use covey_state::{Digest, Fault, Key, Record, StateReader};

/// The part of the control group's state used to authorize requests.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AccessState {
    /// The authentication and audit settings.
    pub settings: AccessSettings,
    /// Roles, bindings, projects and shares.
    pub rules: Rules,
    /// Tokens by the digest of their secret, including inactive ones that are still listed.
    pub tokens: HashMap<Digest, ApiToken>,
}

impl AccessState {
    pub(super) fn read(view: &dyn StateReader) -> Result<Self, Fault> {
        let mut tokens = HashMap::new();
        view.scan(&Key::Token(String::new()), &mut |_, record| match record {
            Record::Token(token) => {
                tokens.insert(token.spec.secret, *token);
                ControlFlow::Continue(())
            }
            _ => ControlFlow::Break(()),
        })?;
        let settings = match view.get(&Key::AccessSettings)? {
            Some(Record::AccessSettings(settings)) => settings,
            _ => AccessSettings::default(),
        };
        Ok(Self {
            settings,
            rules: Rules::read(view)?,
            tokens,
        })
    }

    /// The token that an owner stands for, if it is still listed.
    pub fn token_of(&self, owner: &WorkOwner) -> Option<&ApiToken> {
        let found = match owner.secret() {
            Some(secret) => self.tokens.get(secret),
            None => self.token_named(owner.name()),
        };
        found.filter(|token| owner.is_bearer_of(token))
    }

    pub fn token_named(&self, name: &str) -> Option<&ApiToken> {
        self.tokens.values().find(|token| token.spec.name == name)
    }
}
