//! Tests for option validation and precedence.

use super::*;

#[test]
fn non_loopback_address_without_tls_requires_insecure() {
    let api_listen = Some("0.0.0.0:7400".parse().unwrap());
    let advertise = Some("covey-1:7400".to_owned());
    let options = Options {
        api_listen,
        api_advertise: advertise,
        ..Options::default()
    };
    let message = Config::resolve(options.clone()).unwrap_err().to_string();
    assert!(
        message.contains("api-listen") && message.contains("--insecure"),
        "{message}"
    );
    assert!(
        Config::resolve(Options {
            insecure: true,
            ..options
        })
        .is_ok()
    );
}

#[test]
fn unreachable_advertised_address_is_rejected() {
    for address in ["0.0.0.0:7401", "covey-1", "covey-1:0", ":7401"] {
        let options = Options {
            peer_advertise: Some(address.to_owned()),
            ..Options::default()
        };
        assert!(Config::resolve(options).is_err(), "{address}");
    }
}

#[test]
fn unknown_key_is_rejected_and_flags_override_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("covey.yaml");
    std::fs::write(&path, "region: north\nzone: b\n").unwrap();
    let options = Options {
        config: Some(path.clone()),
        zone: Some("c".to_owned()),
        ..Options::default()
    };
    let config = Config::resolve(options.clone()).unwrap();
    assert_eq!((config.region.as_str(), config.zone.as_str()), ("north", "c"));

    std::fs::write(&path, "regoin: north\n").unwrap();
    let message = Config::resolve(options).unwrap_err().to_string();
    assert!(message.contains("regoin"), "{message}");
}
