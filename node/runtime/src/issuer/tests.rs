//! Tests for valid and invalid tokens.

use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _};
use serde_json::{Value as Json, json};

use super::*;

/// A provider with a key of each kind, whose public parts are in a file.
struct Provider {
    folder: tempfile::TempDir,
    edwards: Ed25519KeyPair,
    elliptic: EcdsaKeyPair,
    random: SystemRandom,
}

fn encoded(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

impl Provider {
    fn new() -> Self {
        let random = SystemRandom::new();
        let edwards = Ed25519KeyPair::generate_pkcs8(&random).unwrap();
        let how = &ECDSA_P256_SHA256_FIXED_SIGNING;
        let elliptic = EcdsaKeyPair::generate_pkcs8(how, &random).unwrap();
        let this = Self {
            folder: tempfile::tempdir().unwrap(),
            edwards: Ed25519KeyPair::from_pkcs8(edwards.as_ref()).unwrap(),
            elliptic: EcdsaKeyPair::from_pkcs8(how, elliptic.as_ref(), &random).unwrap(),
            random,
        };
        this.publish(&this.keys());
        this
    }

    fn keys(&self) -> Json {
        let point = &self.elliptic.public_key().as_ref()[1..];
        json!({"keys": [
            {"kty": "OKP", "crv": "Ed25519", "kid": "e", "use": "sig", "x": encoded(self.edwards.public_key().as_ref())},
            {"kty": "EC", "crv": "P-256", "kid": "p", "x": encoded(&point[..32]), "y": encoded(&point[32..])},
            {"kty": "oct", "kid": "o", "k": encoded(b"a secret that both sides know")},
            {"kty": "made-up", "kid": "m"},
        ]})
    }

    fn publish(&self, keys: &Json) {
        fs::write(self.file(), keys.to_string()).unwrap();
    }

    fn file(&self) -> PathBuf {
        self.folder.path().join("keys.json")
    }

    fn settings(&self) -> Settings {
        Settings {
            issuer: "https://id.example.org".to_owned(),
            audience: "covey".to_owned(),
            keys: Source::File(self.file()),
            user_claim: "email".to_owned(),
        }
    }

    fn claims(&self) -> Json {
        json!({
            "iss": "https://id.example.org",
            "aud": ["other", "covey"],
            "sub": "0815",
            "email": "ada@example.org",
            "groups": ["risk", "data"],
            "exp": now() + 600,
        })
    }

    /// A token with these claims, signed with the key that the header names.
    fn token(&self, header: &Json, claims: &Json) -> String {
        let part = |json: &Json| encoded(json.to_string().as_bytes());
        let message = format!("{}.{}", part(header), part(claims));
        let signature = match header["alg"].as_str() {
            Some("ES256") => {
                let signed = self.elliptic.sign(&self.random, message.as_bytes());
                encoded(signed.unwrap().as_ref())
            }
            _ => encoded(self.edwards.sign(message.as_bytes()).as_ref()),
        };
        format!("{message}.{signature}")
    }
}

const EDWARDS: &str = r#"{"alg": "EdDSA", "kid": "e", "typ": "JWT"}"#;

fn header(text: &str) -> Json {
    serde_json::from_str(text).unwrap()
}

#[test]
fn an_unverified_email_address_identifies_no_user() {
    let provider = Provider::new();
    let user = |user_claim: &str, verified: Json| {
        let settings = Settings {
            user_claim: user_claim.to_owned(),
            ..provider.settings()
        };
        let mut claims = provider.claims();
        claims["email_verified"] = verified;
        claims["preferred_username"] = claims["email"].clone();
        let token = provider.token(&header(EDWARDS), &claims);
        Issuer::open(settings)
            .unwrap()
            .read(&token)
            .map(|statement| statement.user)
    };
    for claim in ["email", "preferred_username"] {
        for verified in [json!(true), json!("true")] {
            assert_eq!(user(claim, verified).unwrap(), "ada@example.org");
        }
        for unverified in [json!(false), json!("false"), json!("False"), json!(0), Json::Null] {
            let reason = user(claim, unverified).unwrap_err();
            assert!(reason.contains("`email_verified` is not true"), "{reason}");
        }
    }
    assert_eq!(user("sub", json!(false)).unwrap(), "0815");
}

#[test]
fn a_user_is_named_by_a_token_that_the_provider_has_signed() {
    let provider = Provider::new();
    let issuer = Issuer::open(provider.settings()).unwrap();
    for signed in [EDWARDS, r#"{"alg": "ES256", "kid": "p"}"#, r#"{"alg": "ES256"}"#] {
        let token = provider.token(&header(signed), &provider.claims());
        // The second result comes from the cache.
        for _ in 0..2 {
            let statement = issuer.read(&token).unwrap();
            assert_eq!(statement.user, "ada@example.org");
            assert_eq!(statement.groups, ["data", "risk"].map(str::to_owned).into());
        }
    }
}

#[test]
fn a_token_that_is_not_meant_for_here_and_now_is_refused_with_the_reason() {
    let provider = Provider::new();
    let issuer = Issuer::open(provider.settings()).unwrap();
    for (claim, value, told) in [
        ("exp", json!(now() - 120), "it has expired"),
        ("exp", Json::Null, "no claim `exp`"),
        ("nbf", json!(now() + 120), "it is not valid yet"),
        (
            "iss",
            json!("https://other.example.org"),
            "not from `https://id.example.org`",
        ),
        ("iss", Json::Null, "no claim `iss`"),
        ("aud", json!("other"), "not for `covey`"),
        ("aud", Json::Null, "no claim `aud`"),
        ("email", json!(""), "claim `email` is not a valid user name"),
        ("email", json!("a\nb"), "claim `email` is not a valid user name"),
    ] {
        let mut claims = provider.claims();
        claims[claim] = value;
        let refused = issuer
            .read(&provider.token(&header(EDWARDS), &claims))
            .unwrap_err();
        assert!(refused.contains(told), "{claim}: {refused}");
    }
}

#[test]
fn what_others_have_signed_or_changed_is_refused() {
    let provider = Provider::new();
    let issuer = Issuer::open(provider.settings()).unwrap();
    let unsigned = "none of the identity provider's keys has signed it";
    let good = provider.token(&header(EDWARDS), &provider.claims());
    let others = Provider::new().token(&header(EDWARDS), &provider.claims());
    let wrong_key = provider.token(&header(r#"{"alg": "EdDSA", "kid": "p"}"#), &provider.claims());
    let shared = provider.token(&header(r#"{"alg": "HS256", "kid": "o"}"#), &provider.claims());
    for token in [others, wrong_key, shared] {
        assert_eq!(issuer.read(&token).unwrap_err(), unsigned);
    }
    let (message, signature) = good.rsplit_once('.').unwrap();
    let (head, _) = message.split_once('.').unwrap();
    let mut claims = provider.claims();
    claims["email"] = json!("eve@example.org");
    let changed = format!("{head}.{}.{signature}", encoded(claims.to_string().as_bytes()));
    assert_eq!(issuer.read(&changed).unwrap_err(), unsigned);
    let none = provider.token(&header(r#"{"alg": "none"}"#), &provider.claims());
    for token in [none.as_str(), "a.b.c", "..", &good[..good.len() / 2]] {
        assert_eq!(
            issuer.read(token).unwrap_err(),
            "it is not a JSON Web Token",
            "{token}"
        );
    }
}

#[test]
fn a_file_without_a_public_key_is_refused_by_name() {
    let provider = Provider::new();
    let secret = json!({"keys": [provider.keys()["keys"][2]]});
    for (keys, told) in [(secret, "no RSA, ECDSA or EdDSA signing key"), (json!({}), "not a JSON Web Key Set")] {
        provider.publish(&keys);
        let refused = Issuer::open(provider.settings()).unwrap_err().to_string();
        assert!(
            refused.contains(told) && refused.contains("keys.json"),
            "{refused}"
        );
    }
}
