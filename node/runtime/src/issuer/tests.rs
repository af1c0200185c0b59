//! Tests for valid and invalid tokens.

use std::fs;
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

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
            audience: Some("covey".to_owned()),
            keys: Some(self.file()),
            user_claim: "email".to_owned(),
            ..Settings::default()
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
        Issuers::open(vec![settings])
            .unwrap()
            .verify(&token)
            .map(|statement| statement.user.clone())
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
    let issuer = Issuers::open(vec![provider.settings()]).unwrap();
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
    let issuer = Issuers::open(vec![provider.settings()]).unwrap();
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
    let issuer = Issuers::open(vec![provider.settings()]).unwrap();
    let unsigned = "none of the identity provider's keys has signed it";
    let good = provider.token(&header(EDDSA_HEADER), &provider.claims());
    let foreign = Provider::new().token(&header(EDDSA_HEADER), &provider.claims());
    let wrong_key = provider.token(&header(r#"{"alg": "EdDSA", "kid": "p"}"#), &provider.claims());
    for token in [foreign, wrong_key] {
        assert_eq!(issuer.verify(&token).unwrap_err(), unsigned);
    }
    let (message, signature) = good.rsplit_once('.').unwrap();
    let (head, _) = message.split_once('.').unwrap();
    let mut claims = provider.claims();
    claims["email"] = json!("eve@example.org");
    let changed = format!("{head}.{}.{signature}", base64url(claims.to_string().as_bytes()));
    assert_eq!(issuer.verify(&changed).unwrap_err(), unsigned);
    for algorithm in ["none", "HS256", "ES512"] {
        let token = provider.token(&json!({"alg": algorithm, "kid": "o"}), &provider.claims());
        let reason = issuer.verify(&token).unwrap_err();
        assert!(
            reason.contains(&format!("`{algorithm}` is not supported")),
            "{reason}"
        );
    }
    for token in ["a.b.c", "..", &good[..good.len() / 2]] {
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
        let error = Issuers::open(vec![provider.settings()]).unwrap_err().to_string();
        assert!(error.contains(expected) && error.contains("keys.json"), "{error}");
    }
}

#[test]
fn claim_paths_reach_nested_and_dotted_names() {
    let provider = Provider::new();
    let paths = [
        "realm_access.roles",
        "roles",
        "kubernetes.io.namespace",
        "https://example.org/teams",
        "no.such",
    ];
    let settings = Settings {
        user_claim: "kubernetes.io.serviceaccount.name".to_owned(),
        group_claims: paths.map(str::to_owned).into(),
        ..provider.settings()
    };
    let mut claims = provider.claims();
    claims["realm_access"] = json!({"roles": ["a", 7]});
    claims["roles"] = json!(["b"]);
    claims["kubernetes.io"] = json!({"namespace": "c", "serviceaccount": {"name": "scorer"}});
    claims["https://example.org/teams"] = json!(["d"]);
    let token = provider.token(&header(EDDSA_HEADER), &claims);
    let found = Issuers::open(vec![settings]).unwrap().verify(&token).unwrap();
    assert_eq!(found.user, "scorer");
    assert_eq!(found.groups, ["a", "b", "c", "d"].map(str::to_owned).into());
}

#[test]
fn group_overage_is_reported_only_for_a_configured_claim() {
    let provider = Provider::new();
    let mut claims = provider.claims();
    claims.as_object_mut().unwrap().retain(|name, _| name != "groups");
    claims["_claim_names"] = json!({"groups": "src1"});
    let token = provider.token(&header(EDDSA_HEADER), &claims);
    for (path, expected) in [("groups", true), ("roles", false)] {
        let settings = Settings {
            group_claims: vec![path.to_owned()],
            ..provider.settings()
        };
        let found = Issuers::open(vec![settings]).unwrap().verify(&token).unwrap();
        assert_eq!(found.has_group_overage, expected, "{path}");
    }
}

#[test]
fn one_issuer_cannot_name_the_users_or_groups_of_another() {
    let staff = Provider::new();
    let partner = Provider::new();
    let prefixed = Settings {
        issuer: "https://partner.example.org".to_owned(),
        prefix: "partner:".to_owned(),
        ..partner.settings()
    };
    let issuers = Issuers::open(vec![staff.settings(), prefixed.clone()]).unwrap();
    let verify = |signer: &Provider, claim: &str, value: Json| {
        let mut claims = signer.claims();
        claims[claim] = value;
        issuers.verify(&signer.token(&header(EDDSA_HEADER), &claims))
    };
    let guest = verify(&partner, "iss", json!(prefixed.issuer)).unwrap();
    assert_eq!(guest.user, "partner:ada@example.org");
    assert_eq!(
        guest.groups,
        ["partner:data", "partner:risk"].map(str::to_owned).into()
    );
    let reason = verify(&partner, "iss", json!("https://id.example.org")).unwrap_err();
    assert!(reason.contains("keys has signed it"), "{reason}");
    let reason = verify(&staff, "email", json!("partner:ada@example.org")).unwrap_err();
    assert!(reason.contains("prefix of another"), "{reason}");
    let member = verify(&staff, "groups", json!(["partner:risk", "risk"])).unwrap();
    assert_eq!(member.groups, ["risk".to_owned()].into());
}

#[test]
fn invalid_or_conflicting_settings_are_rejected() {
    let first = r#"{issuer: "https://a.example.org", client-id: covey}"#;
    let open = |second: &str| {
        let list: IssuerList = format!("[{first}, {second}]").parse()?;
        Issuers::open(list.0).map_err(|error| error.to_string())
    };
    for (second, expected) in [
        (first, "listed twice"),
        (
            r#"{issuer: "https://b.example.org", audience: covey}"#,
            "impersonate",
        ),
        (
            r#"{issuer: "https://b.example.org", prefix: "b:"}"#,
            "--jwt-audience",
        ),
        (
            r#"{issuer: "https://b.example.org", audience: covey, prefix: b}"#,
            "followed by a colon",
        ),
        (
            r#"{issuer: "http://b.example.org", audience: covey, prefix: "b:"}"#,
            "only https",
        ),
        (r#"{audience: covey, prefix: "b:"}"#, "must not be empty"),
        (
            r#"{issuer: "https://b.example.org", group-claim: roles}"#,
            "group-claim",
        ),
    ] {
        let error: String = open(second).unwrap_err();
        assert!(error.contains(expected), "{second}: {error}");
    }
    let valid = open(r#"{issuer: "https://b.example.org", audience: covey, prefix: "b:"}"#).unwrap();
    assert_eq!(valid.all()[0].settings().audience(), "covey");
}

#[tokio::test]
async fn a_token_with_a_new_key_waits_for_it_at_every_rotation() {
    let provider = Provider::new();
    let issuers = Issuers::open(vec![provider.settings()]).unwrap();
    let tasks = crate::periodic::TaskHealth::default();
    tokio::spawn(Arc::clone(&issuers.all()[0]).run_key_refresh(issuers.clone(), &tasks));
    let mut previous = provider.token(&header(EDDSA_HEADER), &provider.claims());
    for _ in 0..3 {
        let rotated = Provider::new();
        provider.publish(&rotated.keys());
        let token = rotated.token(&header(EDDSA_HEADER), &rotated.claims());
        issuers.await_keys(&token).await.unwrap();
        assert_eq!(issuers.verify(&token).unwrap().user, "ada@example.org");
        issuers.await_keys(&previous).await.unwrap();
        assert!(
            issuers.verify(&previous).is_err(),
            "a retired key is no longer trusted"
        );
        previous = token;
    }
}
