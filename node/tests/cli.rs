//! End-to-end tests of the CLI's output and exit codes, without a cluster.

use std::path::Path;
use std::process::{Command, Output};

/// An endpoint on which nothing listens: port 9 of this machine, which is reserved for the discard protocol.
const UNREACHABLE_ENDPOINT: &str = "http://127.0.0.1:9";

fn covey(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_covey"));
    let inherited = std::env::vars().filter(|(name, _)| name.starts_with("COVEY_"));
    for (name, _) in inherited {
        command.env_remove(name);
    }
    command
        .env("COVEY_ENDPOINT", UNREACHABLE_ENDPOINT)
        .env("COVEY_TIMEOUT", "2s")
        .args(arguments)
        .output()
        .unwrap()
}

fn stdout(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn code(output: &Output) -> i32 {
    output.status.code().unwrap()
}

/// Returns the subcommands listed in a help text.
fn parse_subcommands(help: &str) -> Vec<String> {
    let lines = help
        .split("\n\n")
        .filter_map(|section| section.split_once('\n'))
        .filter(|(heading, _)| heading.to_lowercase().ends_with("commands:"))
        .flat_map(|(_, body)| body.lines());
    let first_words = lines
        .filter(|line| !line.starts_with("   "))
        .filter_map(|line| line.split_whitespace().next());
    first_words
        .filter(|command| *command != "help")
        .map(str::to_owned)
        .collect()
}

/// Checks the help of a command and of all its subcommands. Returns the number of checked help texts.
fn check_help(command: &[&str]) -> usize {
    let output = covey(&[command, &["--help"]].concat());
    assert_eq!(
        code(&output),
        0,
        "covey {} --help: {}",
        command.join(" "),
        stderr(&output)
    );
    let help = stdout(&output);
    let subcommands = parse_subcommands(&help);
    if subcommands.is_empty() {
        assert!(
            help.contains("Examples:"),
            "covey {} --help has no examples",
            command.join(" ")
        );
    }
    1 + subcommands
        .iter()
        .map(|name| check_help(&[command, &[name.as_str()]].concat()))
        .sum::<usize>()
}

#[test]
fn every_command_has_help_with_examples() {
    let checked = check_help(&[]);
    assert!(checked > 45, "only {checked} commands were found");
}

#[test]
fn an_unknown_command_is_a_usage_error() {
    let output = covey(&["conquer"]);
    assert_eq!(code(&output), 2);
    assert!(stderr(&output).contains("conquer"));
}

#[test]
fn help_is_shown_without_a_command() {
    let mut bare = Command::new(env!("CARGO_BIN_EXE_covey"));
    let output = bare.env_clear().output().unwrap();
    assert_eq!(code(&output), 2);
    assert!(stderr(&output).contains("covey demo"), "{}", stderr(&output));
}

#[test]
fn completion_scripts_include_subcommands() {
    for shell in ["bash", "zsh", "fish"] {
        let output = covey(&["completion", shell]);
        assert_eq!(code(&output), 0);
        assert!(
            stdout(&output).contains("decommission"),
            "the {shell} script lacks subcommands"
        );
    }
}

#[test]
fn version_supports_json_output() {
    let output = covey(&["version", "--output", "json"]);
    let json: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(json["version"], env!("CARGO_PKG_VERSION"));
}

#[test]
fn an_unreachable_cluster_has_its_own_exit_code() {
    let output = covey(&["status"]);
    assert_eq!(code(&output), 3);
    let message = stderr(&output);
    assert!(
        message.contains(UNREACHABLE_ENDPOINT)
            && message.contains("next:")
            && message.contains("covey start"),
        "{message}"
    );
}

#[test]
fn an_uninitialized_node_suggests_init_or_join() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("n1");
    let data = data.to_str().unwrap();
    let output = covey(&[
        "start",
        "--data-dir",
        data,
        "--api-listen",
        "127.0.0.1:17400",
        "--peer-listen",
        "127.0.0.1:17401",
    ]);
    assert_eq!(code(&output), 1, "{}", stderr(&output));
    let message = stderr(&output);
    assert!(
        message.contains("covey init") && message.contains("--join"),
        "{message}"
    );
}

#[test]
fn init_and_join_are_mutually_exclusive() {
    let output = covey(&["start", "--init", "flights", "--join", "127.0.0.1:17400"]);
    assert_eq!(code(&output), 2, "{}", stderr(&output));
    let message = stderr(&output);
    assert!(
        message.contains("--init") && message.contains("--join"),
        "{message}"
    );
}

#[test]
fn a_second_init_is_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("n1");
    let arguments = ["init", "--data-dir", data.to_str().unwrap(), "--output", "json"];
    let first = covey(&arguments);
    assert_eq!(code(&first), 0, "{}", stderr(&first));
    let created: serde_json::Value = serde_json::from_slice(&first.stdout).unwrap();
    assert_eq!(created["node"], "n1");
    let second = covey(&arguments);
    assert_eq!(code(&second), 1);
    let message = stderr(&second);
    assert!(
        message.contains("already belongs to") && message.contains("next:"),
        "{message}"
    );
}

#[test]
fn an_invalid_group_count_is_rejected_before_anything_is_written() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("n1");
    let output = covey(&["init", "--data-dir", data.to_str().unwrap(), "--groups", "12"]);
    assert_eq!(code(&output), 1);
    assert!(stderr(&output).contains("groups = 12"), "{}", stderr(&output));
}

#[test]
fn the_demo_definitions_validate_without_a_cluster() {
    let examples = Path::new("../examples/flights");
    let output = covey(&[
        "apply",
        "--dry-run",
        "-f",
        examples.to_str().unwrap(),
        "--output",
        "json",
    ]);
    assert_eq!(code(&output), 0, "{}", stderr(&output));
    let objects: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let kinds: Vec<&str> = objects
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|object| object["kind"].as_str())
        .collect();
    assert_eq!(kinds.first(), Some(&"Entity"));
    assert_eq!(kinds.last(), Some(&"Monitor"));
}

#[test]
fn malformed_yaml_is_rejected_locally_with_file_line_and_field() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("views.yaml");
    let text =
        "kind: Entity\nname: a\njoin_keys: [{name: a, type: string}]\n---\nkind: Entity\nname: b\nkeys: []\n";
    std::fs::write(&file, text).unwrap();
    let output = covey(&["apply", "-f", file.to_str().unwrap()]);
    assert_eq!(code(&output), 1);
    let message = stderr(&output);
    for part in ["views.yaml:7:", "document 2", "`keys`", "nothing has changed"] {
        assert!(message.contains(part), "no `{part}` in {message}");
    }
}

#[test]
fn an_invalid_number_or_pair_is_a_usage_error() {
    let train = [
        "train",
        "--dataset",
        "d",
        "--algorithm",
        "k_means",
        "--model",
        "m",
        "--set",
    ];
    let output = covey(&[&train[..], &["clusters=many"]].concat());
    assert_eq!(code(&output), 2);
    assert!(stderr(&output).contains("`many`"), "{}", stderr(&output));
    assert_eq!(code(&covey(&["predict", "d", "--row", "no-pair"])), 2);
    assert_eq!(code(&covey(&["status", "--timeout", "soon"])), 2);
}

#[test]
fn prerequisites_lists_missing_packages_for_a_non_root_user_and_installs_nothing() {
    use std::os::unix::fs::{PermissionsExt, symlink};

    let script = Path::new("../deploy/prerequisites.sh");
    let directory = tempfile::tempdir().unwrap();
    // Provide standard Debian tools and an `id` that never reports root, but no build tools.
    let tools = directory.path().join("bin");
    std::fs::create_dir(&tools).unwrap();
    for tool in ["bash", "dirname", "sed", "sort", "head", "cut"] {
        let found = ["/usr/bin", "/bin"].map(|dir| Path::new(dir).join(tool));
        symlink(found.iter().find(|path| path.exists()).unwrap(), tools.join(tool)).unwrap();
    }
    let id = tools.join("id");
    std::fs::write(&id, "#!/bin/sh\necho 1000\n").unwrap();
    std::fs::set_permissions(&id, PermissionsExt::from_mode(0o755)).unwrap();
    let output = Command::new(tools.join("bash"))
        .arg(script)
        .env_clear()
        .env("PATH", &tools)
        .env("HOME", directory.path())
        .output()
        .unwrap();
    assert_eq!(code(&output), 1, "{}", stderr(&output));
    let message = stderr(&output);
    for part in [
        "apt-get install -y build-essential",
        "curl",
        "Rust 1.",
        "rustup-init.sh",
        "same make target",
    ] {
        assert!(message.contains(part), "no `{part}` in {message}");
    }
    assert_eq!(
        std::fs::read_dir(directory.path()).unwrap().count(),
        1,
        "nothing was installed"
    );
}

#[test]
fn a_boolean_environment_variable_accepts_common_truthy_values() {
    let start = |word: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_covey"));
        command.env("COVEY_INSECURE", word);
        command
            .args(["start", "--config", "/nowhere/covey.yaml"])
            .output()
            .unwrap()
    };
    for word in ["1", "yes", "true", "on"] {
        let output = start(word);
        assert!(
            stderr(&output).contains("/nowhere/covey.yaml"),
            "`{word}`: {}",
            stderr(&output)
        );
    }
    assert_eq!(code(&start("perhaps")), 2);
}

#[test]
fn an_optional_subcommand_is_available_or_says_how_to_get_it() {
    let listed = parse_subcommands(&stdout(&covey(&["--help"])));
    for (name, is_built) in [
        ("bench", cfg!(feature = "bench")),
        ("demo", cfg!(feature = "demo")),
    ] {
        assert_eq!(listed.contains(&name.to_owned()), is_built, "{name}");
        if is_built {
            assert_eq!(code(&covey(&[name, "--help"])), 0, "{name}");
            continue;
        }
        let hint = format!("build with `make build` (Cargo feature `{name}`)");
        for arguments in [
            &[name][..],
            &[name, "--help"],
            &[name, "-h"],
            &[name, "--keep"],
            &["--output", "json", name, "predict", "--rows=5", "--help"],
        ] {
            let output = covey(arguments);
            assert_eq!(code(&output), 2, "{output:?}");
            assert!(stderr(&output).contains(&hint), "{output:?}");
        }
        assert!(stdout(&covey(&["help", name])).contains(&hint), "{name}");
    }
}
