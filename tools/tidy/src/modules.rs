//! Checks that the modules of the node import only modules of lower layers, as ARCHITECTURE.md draws them.
//!
//! The drawing is the code block that begins with "```modules", with one line for each layer from the top down. A module may
//! import modules from the lines below its own, but none from its own line.

use std::collections::BTreeMap;

use crate::mask::mask;
use crate::tree::{SourceFile, Tree};
use crate::violation::Violation;

const DRAWING: &str = "ARCHITECTURE.md";
const FENCE: &str = "```modules";
const ROOT: &str = "node/src/";

/// For each module the line of the drawing that has it.
type Storeys = BTreeMap<String, usize>;

/// Reports each import that does not point to a lower layer, each drawn module that does not exist, and each module that is not
/// drawn.
pub(crate) fn check(tree: &Tree) -> Vec<Violation> {
    let Some(drawing) = tree.file(DRAWING) else {
        return Vec::new();
    };
    let storeys = drawn(drawing);
    let sources = || tree.files().iter().filter(|file| file.is_rust());
    let mut violations: Vec<Violation> = sources().flat_map(|file| check_imports(file, &storeys)).collect();
    let gone = storeys
        .iter()
        .filter(|(module, _)| !sources().any(|file| module_of(&file.path) == Some(module.as_str())));
    violations.extend(gone.map(|(module, line)| {
        let advice = format!("module {module} is drawn, but is none of the node's");
        Violation::new(DRAWING, *line, "modules", advice)
    }));
    violations
}

fn drawn(file: &SourceFile) -> Storeys {
    let lines = file.text.lines().enumerate();
    lines
        .skip_while(|(_, line)| *line != FENCE)
        .skip(1)
        .take_while(|(_, line)| !line.starts_with("```"))
        .flat_map(|(index, line)| {
            let modules = line.split(',').map(str::trim).filter(|name| !name.is_empty());
            modules.map(move |module| (module.to_owned(), index + 1))
        })
        .collect()
}

/// The module of a file; `None` for `main.rs`, which may import all modules, and for files outside the node.
fn module_of(path: &str) -> Option<&str> {
    let path = path.strip_prefix(ROOT)?;
    let module = path.split('/').next()?.trim_end_matches(".rs");
    (module != "main").then_some(module)
}

fn check_imports(file: &SourceFile, storeys: &Storeys) -> Vec<Violation> {
    let Some(module) = module_of(&file.path) else {
        return Vec::new();
    };
    let Some(own) = storeys.get(module) else {
        let advice = format!("module {module} is not drawn; add it to the block \"modules\" of {DRAWING}");
        return vec![Violation::new(&file.path, 1, "modules", advice)];
    };
    let code = mask(&file.text).code;
    let imported = code.match_indices("crate::").flat_map(|(at, path)| {
        let line = code[..at].matches('\n').count() + 1;
        named(&code[at + path.len()..])
            .into_iter()
            .map(move |name| (line, name))
    });
    imported
        .filter(|(_, name)| *name != module && storeys.get(*name).is_some_and(|storey| storey <= own))
        .map(|(line, name)| {
            let advice = format!("{module} imports {name}, which does not stand below it in {DRAWING}");
            Violation::new(&file.path, line, "modules", advice)
        })
        .collect()
}

/// The module names after `crate::` in a path: one name, or the first names of a group in braces.
fn named(path: &str) -> Vec<&str> {
    let is_name = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    let first = |path: &str| path.find(|letter| !is_name(letter)).unwrap_or(path.len());
    let Some(group) = path.strip_prefix('{') else {
        return vec![&path[..first(path)]];
    };
    let (mut depth, mut begin, mut names) = (0, 0, Vec::new());
    for (at, letter) in group.char_indices() {
        match letter {
            '{' => depth += 1,
            '}' if depth > 0 => depth -= 1,
            ',' | '}' if depth == 0 => {
                let part = group[begin..at].trim_start();
                names.push(&part[..first(part)]);
                begin = at + 1;
                if letter == '}' {
                    break;
                }
            }
            _ => {}
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    fn storeys() -> Storeys {
        let text = "# Covey\n\n```modules\napi\ndrift, serving\nerror\n```\n";
        drawn(&SourceFile::sample(DRAWING, text))
    }

    fn advice(path: &str, text: &str) -> Vec<(usize, String)> {
        let found = check_imports(&SourceFile::sample(path, text), &storeys());
        found
            .into_iter()
            .map(|violation| (violation.line, violation.advice))
            .collect()
    }

    #[test]
    fn an_import_that_leads_up_or_aside_is_reported_with_its_line() {
        let text = "use crate::error::Failure;\nuse crate::{api, serving::{self, error}};\n";
        let expected = ["api", "serving"].map(|name| {
            (
                2,
                format!("drift imports {name}, which does not stand below it in ARCHITECTURE.md"),
            )
        });
        assert_eq!(advice("node/src/drift/flusher.rs", text), expected);
        assert_eq!(advice("node/src/api.rs", text), []);
        assert_eq!(advice("node/src/main.rs", text), []);
        assert_eq!(advice("state/src/drift.rs", text), []);
    }

    #[test]
    fn a_module_that_is_not_drawn_is_reported() {
        assert_eq!(advice("node/src/new.rs", "").len(), 1);
    }
}
