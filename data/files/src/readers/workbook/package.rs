//! The workbook's own part: its sheets, its date system, and whether its formulas were calculated.

use std::borrow::Cow;

use super::archive::Archive;
use super::corrupt;
use super::formulas::StoredResults;
use super::styles::DateSystem;
use super::xml::{Scope, Xml, is_true};
use crate::FileReadError;

/// The maximum memory for the list of sheets, and for that of their parts.
const LIST_BYTES_MAX: usize = 1 << 20;
const ITEM_BYTES: usize = 64;

/// What the workbook's part declares.
pub(super) struct Package {
    /// The directory of the shared parts, with a final slash.
    pub(super) directory: String,
    pub(super) dates: DateSystem,
    pub(super) results: StoredResults,
    /// The worksheets, without charts and macros.
    sheets: Vec<Sheet>,
}

struct Sheet {
    name: String,
    part: String,
    is_visible: bool,
}

impl Package {
    pub(super) fn read(archive: &Archive) -> Result<Self, FileReadError> {
        let document = links(archive, "_rels/.rels", "/officeDocument")?.pop();
        let (_, path) = document.ok_or_else(|| corrupt("it names no document"))?;
        let (directory, name) = path.split_at(path.rfind('/').map_or(0, |slash| slash + 1));
        let mut parts = links(archive, &format!("{directory}_rels/{name}.rels"), "/worksheet")?;
        let mut package = Self {
            directory: directory.to_owned(),
            dates: DateSystem::From1900,
            results: StoredResults::Calculated,
            sheets: Vec::new(),
        };
        let mut xml = Xml::require(archive, &path)?;
        let mut bytes = 0;
        while xml.next_in(Scope::DOCUMENT)? {
            match xml.name() {
                "workbookPr" if is_true(xml.attributes(["date1904"])?[0].as_deref()) => {
                    package.dates = DateSystem::From1904;
                }
                "calcPr" if is_true(xml.attributes(["fullCalcOnLoad"])?[0].as_deref()) => {
                    package.results = StoredResults::Provisional;
                }
                "sheet" => {
                    let attributes = xml.attributes(["name", "id", "state"])?;
                    let [name, id, state] = attributes.map(Option::unwrap_or_default);
                    let Some(position) = parts.iter().position(|(known, _)| *known == id) else {
                        continue;
                    };
                    charge(&mut bytes, name.len())?;
                    let (_, target) = parts.remove(position);
                    package.sheets.push(Sheet {
                        name: name.into_owned(),
                        part: target,
                        is_visible: matches!(&*state, "" | "visible"),
                    });
                }
                _ => {}
            }
        }
        Ok(package)
    }

    /// The part of the named sheet, or else of the first visible one with a warning if there are others.
    pub(super) fn choose(&self, wanted: Option<&str>) -> Result<(String, Option<String>), FileReadError> {
        let list = |sheets: &[&Sheet]| {
            let names: Vec<String> = sheets.iter().map(|sheet| format!("`{}`", sheet.name)).collect();
            names.join(", ")
        };
        let matches = |sheet: &&Sheet| match wanted {
            // Excel compares sheet names without case.
            Some(name) => sheet.name.to_lowercase() == name.to_lowercase(),
            None => sheet.is_visible,
        };
        let matching: Vec<&Sheet> = self.sheets.iter().filter(matches).collect();
        let Some((first, others)) = matching.split_first() else {
            let message = wanted.map_or_else(
                || "it has no visible sheet".to_owned(),
                |name| format!("it has no sheet `{name}`"),
            );
            let all: Vec<&Sheet> = self.sheets.iter().collect();
            return Err(FileReadError::new(
                message,
                format!("set `sheet` (--sheet) to one of {}", list(&all)),
            ));
        };
        let warning = (!others.is_empty()).then(|| {
            format!(
                "sheet `{}` is read; skipped {} (choose with --sheet)",
                first.name,
                list(others)
            )
        });
        let directory = if first.part.starts_with('/') { "" } else { &self.directory };
        Ok((format!("{directory}{}", first.part), warning))
    }
}

/// The IDs and targets of the relationships whose type ends with `kind`.
fn links(archive: &Archive, part: &str, kind: &str) -> Result<Vec<(String, String)>, FileReadError> {
    let mut xml = Xml::require(archive, part)?;
    let mut links = Vec::new();
    let mut bytes = 0;
    while xml.next_in(Scope::DOCUMENT)? {
        if let [Some(found), Some(id), Some(target)] = xml.attributes(["Type", "Id", "Target"])?
            && found.ends_with(kind)
        {
            charge(&mut bytes, id.len() + target.len())?;
            links.push([id, target].map(Cow::into_owned).into());
        }
    }
    Ok(links)
}

/// Counts an item of a list.
fn charge(total: &mut usize, bytes: usize) -> Result<(), FileReadError> {
    *total += ITEM_BYTES + bytes;
    if *total <= LIST_BYTES_MAX {
        Ok(())
    } else {
        Err(FileReadError::new(
            format!("its list of sheets has more than {LIST_BYTES_MAX} bytes"),
            "save the sheet as a workbook of its own",
        ))
    }
}
