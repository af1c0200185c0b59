//! Named connections: credentials that the operator binds to Kafka brokers, databases and HTTP services.
//!
//! Invariants: credentials are returned only for the address that they are bound to; secrets appear in no error or debug output.

mod database;

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

pub use self::database::DatabaseLogin;
use crate::locations::address::Address;

/// The settings of an entry for Kafka brokers, besides `address`.
const KAFKA_SETTINGS: &str = "mechanism, username, password, token, token_file, ca, cert, key";
/// The settings of an entry for an HTTP service, besides `address`.
const HTTP_SETTINGS: &str =
    "username, password, token, token_file, client_id, client_secret, token_url, scope, ca, cert, key";

/// The credentials that a source uses, by address.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Connection(Vec<(Address, Credentials)>);

/// How to authenticate with a server, and how to verify it. The default is anonymous and uses the system trust store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Credentials {
    /// The SASL mechanism; Kafka only. By default PLAIN with a user name, and OAUTHBEARER with a token.
    pub mechanism: Option<Mechanism>,
    /// The user name for SASL or HTTP basic authentication.
    pub username: Option<String>,
    /// The password of `username`.
    pub password: Option<Secret>,
    /// A bearer token. See [`Self::bearer_token`].
    pub token: Option<Secret>,
    /// A file with a bearer token, which another process may renew.
    pub token_file: Option<PathBuf>,
    /// The OAuth 2 client ID; HTTP only.
    pub client_id: Option<String>,
    /// The OAuth 2 client secret; HTTP only.
    pub client_secret: Option<Secret>,
    /// The OAuth 2 token endpoint; HTTP only.
    pub token_url: Option<String>,
    /// The OAuth 2 scope; HTTP only.
    pub scope: Option<String>,
    /// The CA bundle that verifies the server.
    pub ca: Option<PathBuf>,
    /// The client certificate for mTLS.
    pub cert: Option<PathBuf>,
    /// The private key of `cert`.
    pub key: Option<PathBuf>,
    /// The options of a database driver.
    pub options: BTreeMap<String, Secret>,
    /// The projects that may use a database entry, besides the default project.
    pub projects: Vec<String>,
}

/// A SASL mechanism.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mechanism {
    /// `PLAIN`.
    Plain,
    /// `SCRAM-SHA-256`.
    ScramSha256,
    /// `SCRAM-SHA-512`.
    ScramSha512,
    /// `OAUTHBEARER`.
    OAuthBearer,
}

/// A password or token, which debug output omits.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Connection {
    /// Adds an entry of the connections file: an `address` and its credentials.
    ///
    /// # Errors
    /// If a setting is unknown, invalid or incomplete.
    pub fn add(&mut self, mut settings: BTreeMap<String, String>) -> Result<(), String> {
        let address: Address = settings
            .remove("address")
            .ok_or("`address` is missing")?
            .parse()?;
        let (known, has_tls) = match &address {
            Address::Topic(brokers) => (KAFKA_SETTINGS, brokers.has_tls),
            Address::Http(url) => (HTTP_SETTINGS, url.starts_with("https://")),
            Address::Database(name) => {
                let credentials = database::credentials(name, settings)?;
                self.0.push((address, credentials));
                return Ok(());
            }
            Address::Directory(_) => {
                return Err(format!(
                    "address `{address}` must start with kafka://, kafkas://, http:// or https://, or name a database or a bucket"
                ));
            }
        };
        self.0
            .push((address, Credentials::from_settings(settings, known, has_tls)?));
        Ok(())
    }

    /// The credentials of the first entry that contains the address.
    pub fn credentials(&self, address: &Address) -> Option<&Credentials> {
        let entry = self.0.iter().find(|(bound, _)| address.is_within(bound));
        entry.map(|(_, credentials)| credentials)
    }
}

impl Credentials {
    /// The Kafka credentials of sources without a connection, from the `COVEY_KAFKA_*` environment variables.
    ///
    /// # Errors
    /// If the mechanism is unknown or takes no password.
    pub fn from_kafka_environment() -> Result<Self, String> {
        let setting = |name: &str| std::env::var(format!("COVEY_KAFKA_{name}")).ok();
        let anonymous = Self {
            ca: std::env::var_os("COVEY_KAFKA_CA").map(PathBuf::from),
            ..Self::default()
        };
        let Some(username) = setting("USERNAME") else {
            return Ok(anonymous);
        };
        let name = setting("MECHANISM").unwrap_or_else(|| "PLAIN".to_owned());
        let mechanism = name
            .parse::<Mechanism>()
            .ok()
            .filter(|it| *it != Mechanism::OAuthBearer);
        let mechanism = mechanism.ok_or_else(|| {
            format!("COVEY_KAFKA_MECHANISM is `{name}`, not PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512")
        })?;
        Ok(Self {
            mechanism: Some(mechanism),
            username: Some(username),
            password: Some(Secret(setting("PASSWORD").unwrap_or_default())),
            ..anonymous
        })
    }

    /// The SASL mechanism in effect, or `None` without SASL.
    pub fn sasl(&self) -> Option<Mechanism> {
        let by_password = self.username.as_ref().map(|_| Mechanism::Plain);
        let by_token = self.has_token().then_some(Mechanism::OAuthBearer);
        self.mechanism.or(by_password).or(by_token)
    }

    /// `token`, or the current content of `token_file`.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn bearer_token(&self) -> Result<Option<Secret>, String> {
        let Some(path) = &self.token_file else {
            return Ok(self.token.clone());
        };
        let text = std::fs::read_to_string(path)
            .map_err(|error| format!("token_file `{}` cannot be read: {error}", path.display()))?;
        Ok(Some(Secret(text.trim().to_owned())))
    }

    const fn has_token(&self) -> bool {
        self.token.is_some() || self.token_file.is_some()
    }

    fn from_settings(
        mut settings: BTreeMap<String, String>,
        known: &str,
        has_tls: bool,
    ) -> Result<Self, String> {
        if let Some(name) = settings
            .keys()
            .find(|name| !known.split(", ").any(|it| it == *name))
        {
            return Err(format!(
                "`{name}` is not a setting for this address; known: {known}"
            ));
        }
        let mut take = |name: &str| settings.remove(name);
        let credentials = Self {
            mechanism: take("mechanism")
                .map(|name| name.parse::<Mechanism>())
                .transpose()?,
            username: take("username"),
            password: take("password").map(Secret),
            token: take("token").map(Secret),
            token_file: take("token_file").map(PathBuf::from),
            client_id: take("client_id"),
            client_secret: take("client_secret").map(Secret),
            token_url: take("token_url"),
            scope: take("scope"),
            ca: take("ca").map(PathBuf::from),
            cert: take("cert").map(PathBuf::from),
            key: take("key").map(PathBuf::from),
            ..Self::default()
        };
        match credentials.conflict(has_tls) {
            Some(conflict) => Err(conflict.to_owned()),
            None => Ok(credentials),
        }
    }

    /// The first rule that the settings break.
    fn conflict(&self, has_tls: bool) -> Option<&'static str> {
        let logins = [
            self.username.is_some(),
            self.token.is_some(),
            self.token_file.is_some(),
            self.client_id.is_some(),
        ];
        let lacks_login = self.mechanism.is_some_and(|mechanism| match mechanism {
            Mechanism::OAuthBearer => !self.has_token(),
            Mechanism::Plain | Mechanism::ScramSha256 | Mechanism::ScramSha512 => self.username.is_none(),
        });
        let rules = [
            (
                self.username.is_some() != self.password.is_some(),
                "`username` and `password` must be set together",
            ),
            (
                self.client_id.is_some() != self.client_secret.is_some(),
                "`client_id` and `client_secret` must be set together",
            ),
            (
                self.cert.is_some() != self.key.is_some(),
                "`cert` and `key` must be set together",
            ),
            (
                logins.into_iter().filter(|is_set| *is_set).count() > 1,
                "only one of `username`, `token`, `token_file` and `client_id` can be set",
            ),
            (
                lacks_login,
                "`mechanism` needs `username` and `password`, or for OAUTHBEARER `token` or `token_file`",
            ),
            (
                !has_tls && (self.ca.is_some() || self.cert.is_some()),
                "`ca` and `cert` need a kafkas:// or https:// address",
            ),
        ];
        let broken = rules.into_iter().find(|(is_broken, _)| *is_broken);
        broken.map(|(_, rule)| rule)
    }
}

impl Mechanism {
    /// The name in the SASL handshake.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
            Self::OAuthBearer => "OAUTHBEARER",
        }
    }
}

impl FromStr for Mechanism {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let all = [
            Self::Plain,
            Self::ScramSha256,
            Self::ScramSha512,
            Self::OAuthBearer,
        ];
        let found = all.into_iter().find(|mechanism| mechanism.name() == name);
        found.ok_or_else(|| {
            format!("mechanism `{name}` is not PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER")
        })
    }
}

impl Secret {
    /// The secret itself.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connection(entries: &[&str]) -> Result<Connection, String> {
        let mut connection = Connection::default();
        for entry in entries {
            let pairs = entry.split(' ').map(|pair| pair.split_once('=').unwrap());
            connection.add(
                pairs
                    .map(|(name, value)| (name.to_owned(), value.to_owned()))
                    .collect(),
            )?;
        }
        Ok(connection)
    }

    #[test]
    fn credentials_are_returned_only_for_their_address() {
        let connection = connection(&[
            "address=kafkas://a:9093,b:9093 username=ada password=hunter2",
            "address=https://registry:8081/api token=hunter3",
        ])
        .unwrap();
        let find = |address: &str| connection.credentials(&address.parse().unwrap());
        let sasl = |address: &str| find(address).and_then(Credentials::sasl);
        assert_eq!(sasl("kafkas://b:9093/cards"), Some(Mechanism::Plain));
        assert_eq!(sasl("kafkas://b:9093,c:9093/cards"), None);
        assert_eq!(sasl("kafka://b:9093/cards"), None);
        assert!(find("https://registry:8081/api/v1").is_some());
        assert!(find("http://registry:8081/api").is_none());
        assert!(!format!("{connection:?}").contains("hunter"));
    }

    #[test]
    fn invalid_entry_is_rejected_without_revealing_secrets() {
        for (entry, expected) in [
            ("password=hunter2", "`address` is missing"),
            ("address=/srv/rows", "must start with kafka://"),
            (
                "address=kafka://a:1 password=hunter2",
                "`username` and `password`",
            ),
            ("address=kafka://a:1 passwd=hunter2", "`passwd` is not a setting"),
            ("address=kafka://a:1 mechanism=GSSAPI", "mechanism `GSSAPI`"),
            (
                "address=kafka://a:1 mechanism=PLAIN token=hunter2",
                "`mechanism` needs",
            ),
            ("address=kafka://a:1 cert=a.crt key=a.key", "kafkas://"),
            (
                "address=https://a mechanism=PLAIN",
                "`mechanism` is not a setting",
            ),
            ("address=https://ada:hunter2@a", "must not contain credentials"),
        ] {
            let error = connection(&[entry]).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hunter"), "{error}");
        }
    }
}
