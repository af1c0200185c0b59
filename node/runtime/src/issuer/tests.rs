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
    directory: tempfile::TempDir,
    ed25519: Ed25519KeyPair,
    ecdsa: EcdsaKeyPair,
    random: SystemRandom,
}

fn base64url(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

impl Provider {
    fn new() -> Self {
        let random = SystemRandom::new();
        let ed25519 = Ed25519KeyPair::generate_pkcs8(&random).unwrap();
        let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
        let ecdsa = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
        let this = Self {
            directory: tempfile::tempdir().unwrap(),
            ed25519: Ed25519KeyPair::from_pkcs8(ed25519.as_ref()).unwrap(),
            ecdsa: EcdsaKeyPair::from_pkcs8(algorithm, ecdsa.as_ref(), &random).unwrap(),
            random,
        };
        this.publish(&this.keys());
        this
    }

    fn keys(&self) -> Json {
        let point = &self.ecdsa.public_key().as_ref()[1..];
        json!({"keys": [
            {"kty": "OKP", "crv": "Ed25519", "kid": "e", "use": "sig", "x": base64url(self.ed25519.public_key().as_ref())},
            {"kty": "EC", "crv": "P-256", "kid": "p", "x": base64url(&point[..32]), "y": base64url(&point[32..])},
            {"kty": "oct", "kid": "o", "k": base64url(b"a secret that both sides know")},
            {"kty": "made-up", "kid": "m"},
        ]})
    }

    fn publish(&self, keys: &Json) {
        fs::write(self.file(), keys.to_string()).unwrap();
    }

    fn file(&self) -> PathBuf {
        self.directory.path().join("keys.json")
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
        let part = |json: &Json| base64url(json.to_string().as_bytes());
        let message = format!("{}.{}", part(header), part(claims));
        let signature = match header["alg"].as_str() {
            Some("ES256") => {
                let signed = self.ecdsa.sign(&self.random, message.as_bytes());
                base64url(signed.unwrap().as_ref())
            }
            _ => base64url(self.ed25519.sign(message.as_bytes()).as_ref()),
        };
        format!("{message}.{signature}")
    }
}

const EDDSA_HEADER: &str = r#"{"alg": "EdDSA", "kid": "e", "typ": "JWT"}"#;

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
        let token = provider.token(&header(EDDSA_HEADER), &claims);
        Issuer::open(settings)
            .unwrap()
            .verify(&token)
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
fn token_signed_by_provider_identifies_the_user() {
    let provider = Provider::new();
    let issuer = Issuer::open(provider.settings()).unwrap();
    for signed in [
        EDDSA_HEADER,
        r#"{"alg": "ES256", "kid": "p"}"#,
        r#"{"alg": "ES256"}"#,
    ] {
        let token = provider.token(&header(signed), &provider.claims());
        // The second result comes from the cache.
        for _ in 0..2 {
            let statement = issuer.verify(&token).unwrap();
            assert_eq!(statement.user, "ada@example.org");
            assert_eq!(statement.groups, ["data", "risk"].map(str::to_owned).into());
        }
    }
}

#[test]
fn token_with_invalid_claims_is_rejected_with_reason() {
    let provider = Provider::new();
    let issuer = Issuer::open(provider.settings()).unwrap();
    for (claim, value, expected) in [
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
        let error = issuer
            .verify(&provider.token(&header(EDDSA_HEADER), &claims))
            .unwrap_err();
        assert!(error.contains(expected), "{claim}: {error}");
    }
}

#[test]
fn forged_or_tampered_token_is_rejected() {
    let provider = Provider::new();
    let issuer = Issuer::open(provider.settings()).unwrap();
    let unsigned = "none of the identity provider's keys has signed it";
    let good = provider.token(&header(EDDSA_HEADER), &provider.claims());
    let foreign = Provider::new().token(&header(EDDSA_HEADER), &provider.claims());
    let wrong_key = provider.token(&header(r#"{"alg": "EdDSA", "kid": "p"}"#), &provider.claims());
    let shared = provider.token(&header(r#"{"alg": "HS256", "kid": "o"}"#), &provider.claims());
    for token in [foreign, wrong_key, shared] {
        assert_eq!(issuer.verify(&token).unwrap_err(), unsigned);
    }
    let (message, signature) = good.rsplit_once('.').unwrap();
    let (head, _) = message.split_once('.').unwrap();
    let mut claims = provider.claims();
    claims["email"] = json!("eve@example.org");
    let changed = format!("{head}.{}.{signature}", base64url(claims.to_string().as_bytes()));
    assert_eq!(issuer.verify(&changed).unwrap_err(), unsigned);
    let none = provider.token(&header(r#"{"alg": "none"}"#), &provider.claims());
    for token in [none.as_str(), "a.b.c", "..", &good[..good.len() / 2]] {
        assert_eq!(
            issuer.verify(token).unwrap_err(),
            "it is not a JSON Web Token",
            "{token}"
        );
    }
}

#[test]
fn file_without_public_key_is_rejected() {
    let provider = Provider::new();
    let secret = json!({"keys": [provider.keys()["keys"][2]]});
    for (keys, expected) in [
        (secret, "no RSA, ECDSA or EdDSA signing key"),
        (json!({}), "not a JSON Web Key Set"),
    ] {
        provider.publish(&keys);
        let error = Issuer::open(provider.settings()).unwrap_err().to_string();
        assert!(error.contains(expected) && error.contains("keys.json"), "{error}");
    }
}
