//! CLI compatibility: every released command and option must still parse, and no new argument may be required.
//!
//! The words that describe a command come from its `--help`:
//!
//! | word | means |
//! |---|---|
//! | `--all`, `-f=`, `--row=...` | an option; it takes a value; it takes several |
//! | `1=`, `2=...` | the first positional argument; the second and all after it |
//! | `--output=json`, `1=bash` | an accepted value |
//! | `$COVEY_USER` | a variable that sets an option |
//! | `--file=!`, `1=!` | a required argument |

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Output};

use crate::compat::record::{self, COMMAND_LINE, Record};

/// Marks a required argument.
const REQUIRED: char = '!';
/// The largest indentation of a line that begins the description of an option; the text of a description is indented further.
const INDENT_MAX: usize = 6;

/// All commands of a binary, each with the words that describe it.
pub(crate) fn describe(covey: &Path) -> Record {
    let mut record = Record::new();
    add(&mut record, covey, "covey");
    record
}

/// Adds a command and all its subcommands.
fn add(record: &mut Record, covey: &Path, command_path: &str) {
    let help = help(covey, command_path).unwrap_or_else(|| panic!("`{command_path} --help` fails"));
    record.insert(command_path.to_owned(), words(&help));
    let headings = help
        .lines()
        .filter(|line| line.to_lowercase().ends_with("commands:"));
    let lines = headings.flat_map(|heading| section(&help, heading));
    for entry in lines.filter_map(|line| line.strip_prefix("  ")) {
        match entry.split(' ').next() {
            None | Some("" | "help") => {}
            Some(name) => add(record, covey, &format!("{command_path} {name}")),
        }
    }
}

fn help(covey: &Path, command_path: &str) -> Option<String> {
    let output = run(covey, command_path, &[]);
    (output.status.success()).then(|| String::from_utf8(output.stdout).unwrap())
}

/// Runs a command with some arguments and `--help`, so that the arguments are parsed but nothing is executed.
fn run(covey: &Path, command_path: &str, words: &[&str]) -> Output {
    let mut command = Command::new(covey);
    // The help text would include the values of environment variables.
    command
        .env_clear()
        .args(command_path.split(' ').skip(1))
        .args(words);
    command.arg("--help").output().unwrap()
}

/// The lines below a heading, up to the next one.
fn section<'a>(help: &'a str, heading: &'a str) -> impl Iterator<Item = &'a str> {
    let below = help.lines().skip_while(move |line| *line != heading).skip(1);
    below.take_while(|line| line.is_empty() || line.starts_with(' '))
}

/// The words that describe a command.
fn words(help: &str) -> BTreeSet<String> {
    let usage = help.lines().find(|line| line.starts_with("Usage:")).unwrap();
    let mut words = BTreeSet::new();
    for (number, item) in (1..).zip(items(section(help, "Arguments:"))) {
        add_argument(&mut words, number, &item);
    }
    for heading in help
        .lines()
        .filter(|line| line.ends_with(':') && !line.starts_with(' '))
    {
        if !["Arguments:", "Commands:", "Examples:"].contains(&heading) {
            let items = items(section(help, heading));
            let options = items.iter().filter(|(option, _)| option.starts_with('-'));
            options.for_each(|item| add_option(&mut words, item, usage));
        }
    }
    words
}

/// The first line of each item, with its description.
fn items<'a>(lines: impl Iterator<Item = &'a str>) -> Vec<(&'a str, String)> {
    let mut items: Vec<(&str, String)> = Vec::new();
    for line in lines {
        let text = line.trim_start();
        let begins = !text.is_empty() && line.len() - text.len() <= INDENT_MAX;
        match items.last_mut() {
            _ if begins => items.push((text, String::new())),
            Some((_, description)) => *description = format!("{description}\n{text}"),
            None => {}
        }
    }
    items
}

/// Adds a positional argument, such as `<VIEW>` or `[VERSION]`.
fn add_argument(words: &mut BTreeSet<String>, number: usize, (argument, description): &(&str, String)) {
    let name = format!("{number}=");
    let several = if argument.ends_with("...") { "..." } else { "" };
    words.insert(format!("{name}{several}"));
    if argument.starts_with('<') {
        words.insert(format!("{name}{REQUIRED}"));
    }
    add_values(words, &name, description);
}

/// Adds an option such as `-f, --file <FILE>`, with its aliases, its possible values and its environment variable.
fn add_option(words: &mut BTreeSet<String>, (option, description): &(&str, String), usage: &str) {
    let (names, value) = option.split_once(" <").unwrap_or((option, ""));
    let value_suffix = match value {
        "" => "",
        value if value.ends_with("...") => "=...",
        _ => "=",
    };
    let aliases = bracketed(description, "alias").chain(bracketed(description, "aliases"));
    for name in names.split(", ").chain(aliases) {
        words.insert(format!("{name}{value_suffix}"));
        if usage.contains(&format!(" {name} <")) {
            words.insert(format!("{name}={REQUIRED}"));
        }
        if !value_suffix.is_empty() {
            add_values(words, &format!("{name}="), description);
        }
    }
    let variables = bracketed(description, "env").map(|variable| variable.trim_end_matches('='));
    words.extend(variables.map(|variable| format!("${variable}")));
}

/// Adds the possible values, if the help text lists them.
fn add_values(words: &mut BTreeSet<String>, name: &str, description: &str) {
    let listed = description.lines().skip_while(|line| *line != "Possible values:");
    let listed = listed.filter_map(|line| line.strip_prefix("- ")?.split(':').next());
    let values = listed.chain(bracketed(description, "possible values"));
    words.extend(values.map(|value| format!("{name}{value}")));
}

/// The items of a note `[label: one, two]` in a description.
fn bracketed<'a>(description: &'a str, label: &'a str) -> impl Iterator<Item = &'a str> {
    let parts = description.split('[').filter_map(|part| part.split(']').next());
    let lists = parts.filter_map(move |part| part.strip_prefix(label)?.strip_prefix(": "));
    lists
        .flat_map(|list| list.split([',', '\n']))
        .map(str::trim)
        .filter(|word| !word.is_empty())
}

/// Returns the commands and options removed since the release, and any newly required arguments.
fn breaking_changes(released: &Record, covey: &Path) -> Vec<String> {
    let mut lost = Vec::new();
    for (command_path, previous) in released {
        // Query each command directly, because a hidden command may still work.
        let Some(help) = help(covey, command_path) else {
            lost.push(format!("`{command_path}` was removed"));
            continue;
        };
        let current = words(&help);
        for word in previous
            .difference(&current)
            .filter(|word| !word.ends_with(REQUIRED))
        {
            let is_shown = current.iter().any(|other| option_of(other) == option_of(word));
            if is_shown || !parses(covey, command_path, word) {
                lost.push(format!("`{command_path}` no longer accepts `{word}`"));
            }
        }
        for word in current
            .difference(previous)
            .filter(|word| word.ends_with(REQUIRED))
        {
            lost.push(format!(
                "`{command_path}` now requires `{}`",
                word.trim_end_matches(REQUIRED)
            ));
        }
    }
    lost
}

/// Whether the Cargo features of this build include a command. Shipped builds include all commands.
fn is_built(command_path: &str) -> bool {
    let optional = [
        ("bench", cfg!(feature = "bench")),
        ("demo", cfg!(feature = "demo")),
    ];
    let subcommand = command_path.split(' ').nth(1);
    optional
        .iter()
        .all(|&(name, is_enabled)| is_enabled || subcommand != Some(name))
}

fn option_of(word: &str) -> &str {
    word.split('=').next().unwrap_or(word)
}

/// Whether an option that the help text does not show is still accepted.
fn parses(covey: &Path, command_path: &str, word: &str) -> bool {
    let (option, value) = word.split_once('=').unwrap_or((word, ""));
    let argument = match value {
        _ if option == word => word.to_owned(),
        "" | "..." => format!("{option}=1"),
        _ => word.to_owned(),
    };
    let stderr = run(covey, command_path, &[&argument]).stderr;
    let stderr = String::from_utf8_lossy(&stderr);
    // An unknown option, or a value for an option that takes none, is reported as `unexpected`. The test's own sample value may
    // be rejected, but a value that the release listed may not.
    option.starts_with('-')
        && !stderr.contains("unexpected")
        && (argument != word || !stderr.contains("invalid value"))
}

#[test]
fn every_released_command_and_option_still_parses() {
    for (commit, mut released) in record::all(COMMAND_LINE) {
        assert!(released.len() > 45, "only {} commands were read", released.len());
        released.retain(|command_path, _| is_built(command_path));
        let lost = breaking_changes(&released, Path::new(env!("CARGO_BIN_EXE_covey")));
        assert!(lost.is_empty(), "since {commit}:\n{}", lost.join("\n"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HELP: &str = "\
Write the rows of a file

Usage: covey push [OPTIONS] --file <FILE> <VIEW> [SHELL]

Arguments:
  <VIEW>
          The view

  [SHELL]
          The shell
          
          [possible values: bash, zsh]

Options:
  -f, --file <FILE>
          The rows: .parquet, .csv or .jsonl

      --row <NAME=VALUE>...
          One row
          
          [alias: --entity]

      --all
          All - of them

Connection:
      --output <OUTPUT>
          How to print

          Possible values:
          - table: A table for people
          - json:  JSON for programs
          
          [env: COVEY_OUTPUT=]
          [default: table]

Examples:
  covey push --file rows.csv
";

    #[test]
    fn command_syntax_is_parsed_from_help() {
        let expected = [
            "$COVEY_OUTPUT",
            "--all",
            "--entity=...",
            "--file=",
            "--file=!",
            "--output=",
            "--output=json",
            "--output=table",
            "--row=...",
            "-f=",
            "1=",
            "1=!",
            "2=",
            "2=bash",
            "2=zsh",
        ];
        assert_eq!(words(HELP).iter().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn removed_commands_removed_options_and_new_required_arguments_are_reported() {
        let covey = Path::new(env!("CARGO_BIN_EXE_covey"));
        let built = words(&help(covey, "covey apply").unwrap());
        let lost = |command_path: &str, words: BTreeSet<String>| {
            breaking_changes(&Record::from([(command_path.to_owned(), words)]), covey)
        };
        assert!(lost("covey apply", built.clone()).is_empty());
        assert_eq!(
            lost("covey conquer", built.clone()),
            ["`covey conquer` was removed"]
        );
        for word in ["--fast", "--dry-run=", "$COVEY_FILE", "--output=xml", "1="] {
            let mut released = built.clone();
            released.insert(word.to_owned());
            let expected = format!("`covey apply` no longer accepts `{word}`");
            assert_eq!(lost("covey apply", released), [expected]);
        }
        let mut released = built;
        released.remove("--file=!");
        assert_eq!(
            lost("covey apply", released),
            ["`covey apply` now requires `--file=`"]
        );
    }

    #[test]
    fn an_option_hidden_from_help_is_probed() {
        let covey = Path::new(env!("CARGO_BIN_EXE_covey"));
        for accepted in ["--dry-run", "--file=", "--timeout=", "--output=json"] {
            assert!(parses(covey, "covey apply", accepted), "{accepted}");
        }
        for rejected in ["--fast", "--dry-run=", "--output=xml", "$COVEY_USER"] {
            assert!(!parses(covey, "covey apply", rejected), "{rejected}");
        }
    }
}
