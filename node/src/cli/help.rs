//! Groups the subcommands in `covey --help` by topic.

use clap::Command;

/// Each heading with its subcommands, in display order.
const GROUPS: &[(&str, &str)] = &[
    ("Getting started", "demo init start status"),
    ("Definitions", "plan apply schema lineage delete"),
    ("Feature store", "feature source dataset sql namespace feast"),
    ("Training and registry", "train job pipeline experiment run model"),
    (
        "Serving and monitoring",
        "deploy replay rollout rollback predict recommend predictions label drift alert",
    ),
    (
        "Cluster management",
        "node group rebalance reclaim replication-factor upgrade",
    ),
    ("Backup and recovery", "backup restore recover mirror"),
    ("Diagnostics", "doctor top verify cost debug bench"),
    ("Security", "auth project token owner cert audit"),
    ("Client", "login logout context completion version"),
];

/// Replaces the flat list of subcommands in the help of `command`.
pub(super) fn group_subcommands(command: Command) -> Command {
    let styles = command.get_styles();
    let header = styles.get_header();
    let literal = styles.get_literal();
    let names = command.get_subcommands().map(Command::get_name);
    let width = names.map(str::len).max().unwrap_or_default();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (topic, names) in GROUPS {
        template += &format!("\n{header}{topic} commands:{header:#}\n");
        for subcommand in names.split(' ').filter_map(|name| command.find_subcommand(name)) {
            let name = subcommand.get_name();
            let about = subcommand.get_about().cloned().unwrap_or_default();
            template += &format!("  {literal}{name:width$}{literal:#}  {about}\n");
        }
    }
    template += &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    command.help_template(template)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn every_visible_subcommand_is_listed_once() {
        let help = group_subcommands(Cli::command()).render_help().to_string();
        for subcommand in Cli::command().get_subcommands() {
            let name = subcommand.get_name();
            let listed = help.matches(&format!("\n  {name} ")).count();
            assert_eq!(listed, usize::from(!subcommand.is_hide_set()), "{name}");
        }
    }
}
