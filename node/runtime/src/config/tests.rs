//! Tests for option validation and precedence.

use super::*;

#[test]
fn a_node_listens_beyond_its_machine_only_when_insecure_is_typed() {
    let api_listen = Some("0.0.0.0:7400".parse().unwrap());
    let advertise = Some("covey-1:7400".to_owned());
    let options = Options {
        api_listen,
        api_advertise: advertise,
        ..Options::default()
    };
    let refused = Config::resolve(options.clone()).unwrap_err().to_string();
    assert!(
        refused.contains("api-listen") && refused.contains("--insecure"),
        "{refused}"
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
fn an_address_that_nobody_can_dial_is_not_advertised() {
    for address in ["0.0.0.0:7401", "covey-1", "covey-1:0", ":7401"] {
        let options = Options {
            peer_advertise: Some(address.to_owned()),
            ..Options::default()
        };
        assert!(Config::resolve(options).is_err(), "{address}");
    }
}

#[test]
fn a_file_with_an_unknown_key_is_refused_and_flags_win_over_the_file() {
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
    let refused = Config::resolve(options).unwrap_err().to_string();
    assert!(refused.contains("regoin"), "{refused}");
}
