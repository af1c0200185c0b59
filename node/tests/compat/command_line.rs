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
const NEEDED: char = '!';
/// The largest indentation of a line that begins the description of an option; the text of a description is indented further.
const INDENT_MAX: usize = 6;

/// All commands of a binary, each with the words that describe it.
pub(crate) fn of(covey: &Path) -> Record {
    let mut record = Record::new();
    add(&mut record, covey, "covey");
    record
}

/// Adds a command and all its subcommands.
fn add(record: &mut Record, covey: &Path, verb: &str) {
    let help = help(covey, verb).unwrap_or_else(|| panic!("`{verb} --help` fails"));
    record.insert(verb.to_owned(), words(&help));
    let headings = help
        .lines()
        .filter(|line| line.to_lowercase().ends_with("commands:"));
    let lines = headings.flat_map(|heading| section(&help, heading));
    for beneath in lines.filter_map(|line| line.strip_prefix("  ")) {
        match beneath.split(' ').next() {
            None | Some("" | "help") => {}
            Some(name) => add(record, covey, &format!("{verb} {name}")),
        }
    }
}

fn help(covey: &Path, verb: &str) -> Option<String> {
    let output = run(covey, verb, &[]);
    (output.status.success()).then(|| String::from_utf8(output.stdout).unwrap())
}

/// Runs a command with some arguments and `--help`, so that the arguments are parsed but nothing is executed.
fn run(covey: &Path, verb: &str, words: &[&str]) -> Output {
    let mut command = Command::new(covey);
    // The help text would include the values of environment variables.
    command.env_clear().args(verb.split(' ').skip(1)).args(words);
    command.arg("--help").output().unwrap()
}

/// The lines below a heading, up to the next one.
fn section<'a>(help: &'a str, headline: &'a str) -> impl Iterator<Item = &'a str> {
    let below = help.lines().skip_while(move |line| *line != headline).skip(1);
    below.take_while(|line| line.is_empty() || line.starts_with(' '))
}

/// The words that describe a command.
fn words(help: &str) -> BTreeSet<String> {
    let usage = help.lines().find(|line| line.starts_with("Usage:")).unwrap();
    let mut words = BTreeSet::new();
    for (number, item) in (1..).zip(items(section(help, "Arguments:"))) {
        add_argument(&mut words, number, &item);
    }
    for headline in help
        .lines()
        .filter(|line| line.ends_with(':') && !line.starts_with(' '))
    {
        if !["Arguments:", "Commands:", "Examples:"].contains(&headline) {
            let items = items(section(help, headline));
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
            Some((_, said)) => *said = format!("{said}\n{text}"),
            None => {}
        }
    }
    items
}

/// Adds a positional argument, such as `<VIEW>` or `[VERSION]`.
fn add_argument(words: &mut BTreeSet<String>, number: usize, (argument, said): &(&str, String)) {
    let name = format!("{number}=");
    let several = if argument.ends_with("...") { "..." } else { "" };
    words.insert(format!("{name}{several}"));
    if argument.starts_with('<') {
        words.insert(format!("{name}{NEEDED}"));
    }
    add_values(words, &name, said);
}

/// Adds an option such as `-f, --file <FILE>`, with its aliases, its possible values and its environment variable.
fn add_option(words: &mut BTreeSet<String>, (option, said): &(&str, String), usage: &str) {
    let (names, value) = option.split_once(" <").unwrap_or((option, ""));
    let takes = match value {
        "" => "",
        value if value.ends_with("...") => "=...",
        _ => "=",
    };
    let others = bracketed(said, "alias").chain(bracketed(said, "aliases"));
    for name in names.split(", ").chain(others) {
        words.insert(format!("{name}{takes}"));
        if usage.contains(&format!(" {name} <")) {
            words.insert(format!("{name}={NEEDED}"));
        }
        if !takes.is_empty() {
            add_values(words, &format!("{name}="), said);
        }
    }
    let variables = bracketed(said, "env").map(|variable| variable.trim_end_matches('='));
    words.extend(variables.map(|variable| format!("${variable}")));
}

/// Adds the possible values, if the help text lists them.
fn add_values(words: &mut BTreeSet<String>, name: &str, said: &str) {
    let listed = said.lines().skip_while(|line| *line != "Possible values:");
    let listed = listed.filter_map(|line| line.strip_prefix("- ")?.split(':').next());
    let values = listed.chain(bracketed(said, "possible values"));
    words.extend(values.map(|value| format!("{name}{value}")));
}

/// The items of a note `[label: one, two]` in a description.
fn bracketed<'a>(said: &'a str, label: &'a str) -> impl Iterator<Item = &'a str> {
    let parts = said.split('[').filter_map(|part| part.split(']').next());
    let lists = parts.filter_map(move |part| part.strip_prefix(label)?.strip_prefix(": "));
    lists
        .flat_map(|list| list.split([',', '\n']))
        .map(str::trim)
        .filter(|word| !word.is_empty())
}

/// Returns the commands and options removed since the release, and any newly required arguments.
fn lost(released: &Record, covey: &Path) -> Vec<String> {
    let mut lost = Vec::new();
    for (verb, had) in released {
        // Query each command directly, because a hidden command may still work.
        let Some(help) = help(covey, verb) else {
            lost.push(format!("`{verb}` was removed"));
            continue;
        };
        let now = words(&help);
        for word in had.difference(&now).filter(|word| !word.ends_with(NEEDED)) {
            let is_shown = now.iter().any(|other| option_of(other) == option_of(word));
            if is_shown || !parses(covey, verb, word) {
                lost.push(format!("`{verb}` no longer accepts `{word}`"));
            }
        }
        for word in now.difference(had).filter(|word| word.ends_with(NEEDED)) {
            lost.push(format!("`{verb}` now requires `{}`", word.trim_end_matches(NEEDED)));
        }
    }
    lost
}

fn option_of(word: &str) -> &str {
    word.split('=').next().unwrap_or(word)
}

/// Whether an option that the help text does not show is still accepted.
fn parses(covey: &Path, verb: &str, word: &str) -> bool {
    let (option, value) = word.split_once('=').unwrap_or((word, ""));
    let typed = match value {
        _ if option == word => word.to_owned(),
        "" | "..." => format!("{option}=1"),
        _ => word.to_owned(),
    };
    let said = run(covey, verb, &[&typed]).stderr;
    let said = String::from_utf8_lossy(&said);
    // An unknown option, or a value for an option that takes none, is reported as `unexpected`. The test's own sample value may
    // be rejected, but a value that the release listed may not.
    option.starts_with('-')
        && !said.contains("unexpected")
        && (typed != word || !said.contains("invalid value"))
}

#[test]
fn every_verb_and_option_of_a_release_still_parses() {
    for (commit, released) in record::all(COMMAND_LINE) {
        assert!(released.len() > 45, "only {} commands were read", released.len());
        let lost = lost(&released, Path::new(env!("CARGO_BIN_EXE_covey")));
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
    fn the_words_of_a_verb_are_read_from_its_help() {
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
    fn a_verb_or_word_that_is_gone_and_one_that_is_needed_are_named() {
        let covey = Path::new(env!("CARGO_BIN_EXE_covey"));
        let built = words(&help(covey, "covey apply").unwrap());
        let lost =
            |verb: &str, words: BTreeSet<String>| lost(&Record::from([(verb.to_owned(), words)]), covey);
        assert!(lost("covey apply", built.clone()).is_empty());
        assert_eq!(lost("covey conquer", built.clone()), ["`covey conquer` was removed"]);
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
    fn an_option_that_help_does_not_show_is_tried() {
        let covey = Path::new(env!("CARGO_BIN_EXE_covey"));
        for taken in ["--dry-run", "--file=", "--timeout=", "--output=json"] {
            assert!(parses(covey, "covey apply", taken), "{taken}");
        }
        for refused in ["--fast", "--dry-run=", "--output=xml", "$COVEY_USER"] {
            assert!(!parses(covey, "covey apply", refused), "{refused}");
        }
    }
}
