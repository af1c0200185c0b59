//! Finds the columns of staged files, and the types of those that are not stated.
//!
//! A Parquet column has the widest type of its kind. A column of text has the type that all its cells show.

use std::collections::{BTreeMap, BTreeSet};

use arrow_schema::Field;
use covey_values::value::list::Element;
use covey_values::{DataType, Value};

use super::evidence::{Choice, Evidence, Separators};
use super::passes::{Passes, located};
use super::{FILE_COLUMNS_MAX, LoadError, LoadOptions, LoadSummary, LoadedColumn};
use crate::array::type_choice::type_name;
use crate::readers::selection::check_width;
use crate::{
    ColumnSelection, ColumnTypes, FileFormat, FileReadError, UndeclaredColumns, partition_values,
    read_parquet_metadata, request_type,
};

/// The start of the name under which pandas writes an index that has none.
const PANDAS_INDEX: &str = "__index_level_";

/// The columns of all files so far.
struct Columns<'a> {
    options: &'a LoadOptions,
    /// In the order of their first appearance.
    names: Vec<String>,
    found: BTreeMap<String, Found>,
    /// The Parquet columns that no column type holds, with their Arrow types.
    unsupported: BTreeMap<String, String>,
}

/// What the files show about a column.
#[derive(Default)]
struct Found {
    /// Its type in Parquet files or partition directories.
    own_type: Option<DataType>,
    evidence: Evidence,
}

/// The columns with their types, and the warnings about those.
pub(super) fn columns(
    passes: &mut Passes<'_>,
    options: &LoadOptions,
) -> Result<(Vec<LoadedColumn>, LoadSummary), LoadError> {
    let mut columns = Columns {
        options,
        names: Vec::new(),
        found: BTreeMap::new(),
        unsupported: BTreeMap::new(),
    };
    for file in passes.files() {
        passes.hold(0)?;
        match passes.format(file)? {
            Some(FileFormat::Parquet) => {
                let added = columns.add_parquet(passes, file);
                added.map_err(|error| located(passes.path(file), &error))?;
            }
            Some(format @ (FileFormat::Csv | FileFormat::Xlsx)) => {
                columns.add_delimited(passes, file, format)?
            }
            Some(FileFormat::Json) => columns.add_json(passes, file)?,
            None => {}
        }
        columns.add_partitions(passes.path(file))?;
    }
    let mut choices = columns.choices();
    try_local_notations(passes, &mut choices)?;

    let mut summary = LoadSummary::default();
    for (name, arrow) in &columns.unsupported {
        let hint = "convert it, or pass the rows as a data frame";
        let warning =
            format!("column `{name}` is left out, because {arrow} is not supported in a file; {hint}");
        summary.warnings.push(warning);
    }
    let mut typed = Vec::new();
    for (name, choice) in choices {
        summary.warnings.extend(warning(&name, &choice));
        if let Some(own) = columns.found[&name].own_type
            && options.types.contains_key(&name)
        {
            summary.own_types.insert(name.clone(), own);
        }
        let data_type = data_type(&choice);
        typed.push(LoadedColumn { name, data_type });
    }
    Ok((typed, summary))
}

impl Columns<'_> {
    fn add_parquet(&mut self, passes: &Passes<'_>, file: usize) -> Result<(), FileReadError> {
        let content = passes.content(file)?;
        let metadata = read_parquet_metadata(&content).map_err(|error| FileReadError::corrupt(&error))?;
        let fields = metadata.schema().fields();
        check_width(fields.len(), FILE_COLUMNS_MAX)?;
        let own_names: Vec<String> = fields.iter().map(|it| it.name().clone()).collect();
        for (field, name) in fields.iter().zip(self.expected().names(&own_names)?) {
            let name = name.unwrap_or_else(|| field.name().clone());
            if name.starts_with(PANDAS_INDEX) {
                continue;
            }
            let own_type = stored_type(field);
            if own_type.is_none() && !self.options.types.contains_key(&name) {
                self.unsupported.insert(name, type_name(field));
                check_width(self.unsupported.len(), FILE_COLUMNS_MAX)?;
                continue;
            }
            let found = self.add(&name)?;
            if !field.data_type().is_null() {
                found.add_type(own_type);
            }
        }
        Ok(())
    }

    fn add_delimited(
        &mut self,
        passes: &mut Passes<'_>,
        file: usize,
        format: FileFormat,
    ) -> Result<(), LoadError> {
        let mut types = ColumnTypes::new();
        for name in self.header(passes, file)? {
            self.add(&name)?;
            // Stated times distinguish rows from totals, and the text of stated numbers shows the decimal separator.
            let data_type = match self.options.types.get(&name) {
                Some(DataType::Timestamp) => DataType::Timestamp,
                // A sheet's long numbers are not valid strings.
                Some(DataType::Float32 | DataType::Float64) if format == FileFormat::Xlsx => {
                    DataType::Float64
                }
                _ => DataType::String,
            };
            types.insert(name, data_type);
        }
        if types.keys().all(|name| self.options.types.contains_key(name)) {
            return Ok(());
        }
        let mut pass = passes.open_own(file, ColumnSelection::declared(types, Vec::new()))?;
        while let Some(batch) = passes.next_valid(&mut pass)? {
            for (name, values) in batch.names.iter().zip(&batch.columns) {
                if self.options.types.get(name) == Some(&DataType::String) {
                    continue;
                }
                let evidence = &mut self.add(name)?.evidence;
                for (value, location) in values.iter().zip(&batch.locations) {
                    if let Value::String(text) = value {
                        evidence.add_text(text, location.line);
                    }
                }
            }
        }
        Ok(())
    }

    /// The names in a file's header. A column without a name is not read.
    fn header(&self, passes: &mut Passes<'_>, file: usize) -> Result<Vec<String>, LoadError> {
        let expected = self.expected();
        let mut pass = passes.open_own(file, expected.clone())?;
        if pass.table.is_packed() {
            passes.next_batch(&mut pass)?;
        }
        let own_names = pass.table.file_columns();
        let count = own_names.iter().filter(|it| !it.trim().is_empty()).count();
        check_width(count, FILE_COLUMNS_MAX).map_err(|error| pass.located(&error))?;
        let mut names: Vec<String> = Vec::new();
        for (own, name) in own_names.iter().zip(expected.names(own_names)?) {
            if name.is_none() && own.trim().is_empty() {
                continue;
            }
            let name = name.unwrap_or_else(|| own.trim().to_owned());
            if names.contains(&name) {
                let error =
                    FileReadError::new(format!("two columns are named `{name}`"), "remove or rename one");
                return Err(pass.located(&error).into());
            }
            names.push(name);
        }
        Ok(names)
    }

    fn add_json(&mut self, passes: &mut Passes<'_>, file: usize) -> Result<(), LoadError> {
        let mut selection = ColumnSelection::with_undeclared(self.options.types.clone());
        selection.undeclared = UndeclaredColumns::KeepUpTo(FILE_COLUMNS_MAX);
        let mut pass = passes.open_own(file, selection)?;
        while let Some(batch) = passes.next_valid(&mut pass)? {
            for (name, values) in batch.names.iter().zip(&batch.columns) {
                let is_stated = self.options.types.contains_key(name);
                let evidence = &mut self.add(name)?.evidence;
                if is_stated {
                    continue;
                }
                for (value, location) in values.iter().zip(&batch.locations) {
                    evidence.add_json(value, location.line);
                }
            }
        }
        Ok(())
    }

    /// Partition values are integers or strings, as in Arrow's readers.
    fn add_partitions(&mut self, path: &str) -> Result<(), FileReadError> {
        for (name, value) in partition_values(path) {
            let found = self.add(&name)?;
            if let Value::String(text) = value {
                let is_integer = text.parse::<i64>().is_ok();
                found.add_type(Some(if is_integer { DataType::Int64 } else { DataType::String }));
            }
        }
        Ok(())
    }

    fn add(&mut self, name: &str) -> Result<&mut Found, FileReadError> {
        if !self.found.contains_key(name) {
            check_width(self.names.len() + 1, FILE_COLUMNS_MAX)?;
            self.names.push(name.to_owned());
        }
        Ok(self.found.entry(name.to_owned()).or_default())
    }

    /// The columns that the caller has named, which locate a header and decide the spelling of names.
    fn expected(&self) -> ColumnSelection {
        let options = self.options;
        let names = options.types.keys().chain(&options.required).chain(&options.keys);
        let types = names.map(|name| (name.clone(), DataType::String));
        ColumnSelection::declared(types.collect(), Vec::new())
    }

    fn choices(&self) -> Vec<(String, Choice)> {
        let mut in_file = Separators::default();
        for found in self.found.values() {
            in_file.add_all(found.evidence.decimals());
        }
        let choose = |name: &String| (name.clone(), self.choice(name, in_file));
        self.names.iter().map(choose).collect()
    }

    fn choice(&self, name: &String, in_file: Separators) -> Choice {
        let Found { own_type, evidence } = &self.found[name];
        let is_key = self.options.keys.contains(name);
        match (self.options.types.get(name), *own_type) {
            (Some(stated), _) => Choice::Plain(*stated),
            // pandas makes floats of integers once their column has had a null. The reader rejects a fraction.
            (None, Some(DataType::Float64)) if is_key => Choice::Plain(DataType::Int64),
            (None, Some(own)) => Choice::Plain(own),
            (None, None) => {
                let format = &self.options.format;
                let own_option = format.columns.get(name).and_then(|it| it.decimal_separator);
                let choice = evidence.choice(in_file, own_option.or(format.values.decimal_separator));
                if is_key { evidence.key_choice(choice) } else { choice }
            }
        }
    }
}

impl Found {
    /// Widens its type. The reader rejects the values of a file whose type does not convert to it.
    fn add_type(&mut self, other: Option<DataType>) {
        self.own_type = match (self.own_type, other) {
            (None, _) | (Some(DataType::Int64), Some(DataType::Float64 | DataType::String)) => other,
            (own, _) => own,
        };
    }
}

/// Reads the columns that are in a local notation, and keeps those as text in which a cell is ambiguous.
fn try_local_notations(passes: &mut Passes<'_>, choices: &mut [(String, Choice)]) -> Result<(), LoadError> {
    if !choices.iter().any(|(_, it)| matches!(it, Choice::Local(..))) {
        return Ok(());
    }
    let typed = choices.iter();
    let typed = typed.filter_map(|(name, choice)| Some((name.clone(), data_type(choice)?)));
    let selection = ColumnSelection::declared(typed.collect(), Vec::new());
    for file in passes.files() {
        let mut pass = passes.open(file, selection.clone())?;
        while let Some(batch) = passes.next_batch(&mut pass)? {
            let rejected: BTreeSet<&String> = batch.bad_cells.iter().map(|it| &it.column).collect();
            for (name, choice) in choices.iter_mut() {
                if let Choice::Local(_, looks) = *choice
                    && rejected.contains(&*name)
                {
                    *choice = Choice::Text(format!("{looks} that can be read in more than one way"));
                }
            }
        }
    }
    Ok(())
}

const fn data_type(choice: &Choice) -> Option<DataType> {
    match choice {
        Choice::Empty => None,
        Choice::Plain(data_type) | Choice::Local(data_type, _) => Some(*data_type),
        Choice::Text(_) => Some(DataType::String),
    }
}

fn warning(name: &str, choice: &Choice) -> Option<String> {
    match choice {
        Choice::Empty | Choice::Plain(_) => None,
        Choice::Local(data_type, looks) => Some(format!(
            "column `{name}` has {looks}, and is read as {data_type}; state its type in `types` to confirm or change that"
        )),
        Choice::Text(looks) => Some(format!(
            "column `{name}` has {looks}, and is read as strings; state its type in `types` to confirm or change that"
        )),
    }
}

/// The type that stores a Parquet column. Decimals are floats, and dates are timestamps.
fn stored_type(field: &Field) -> Option<DataType> {
    let widened = |data_type: DataType| match data_type {
        DataType::Int32 => DataType::Int64,
        DataType::Float32 => DataType::Float64,
        DataType::Date => DataType::Timestamp,
        other => other,
    };
    match request_type(field)? {
        _ if field.data_type().is_decimal() => Some(DataType::Float64),
        DataType::List(element) => Element::new(widened(element.data_type())).map(DataType::List),
        other => Some(widened(other)),
    }
}
