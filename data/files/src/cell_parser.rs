//! Parses the text cells of one file by the conventions of their columns.
//!
//! The first ambiguous cell triggers a survey, which is a second pass over the whole file. Earlier cells were unambiguous, so the
//! result is the same as if the survey had come first, and a file without ambiguous cells is read once.

use std::collections::BTreeSet;

use covey_state::{DataType, Value};

use crate::conventions::{Conventions, Survey};
use crate::{FileReadError, cell};

/// Reads the file again with [`CellParser::surveying`].
pub(crate) type Surveyor = Box<dyn FnOnce() -> Result<Survey, FileReadError> + Send + Sync>;

/// Parses text cells.
pub(crate) struct CellParser {
    /// The conventions that are known without a survey.
    base: Conventions,
    mode: Mode,
    /// The columns with a cell that would be read differently on its own.
    dependent: BTreeSet<String>,
}

enum Mode {
    /// There is no file to survey.
    Isolated,
    Pending(Surveyor),
    Surveyed(Survey),
    Failed(FileReadError),
    /// This is the second pass, in which every cell reads as null.
    Surveying(Survey),
}

impl CellParser {
    /// A parser that considers each cell on its own.
    pub(crate) fn isolated(base: Conventions) -> Self {
        Self {
            base,
            mode: Mode::Isolated,
            dependent: BTreeSet::new(),
        }
    }

    /// A parser for the cells of a file.
    pub(crate) fn for_file(base: Conventions, surveyor: Surveyor) -> Self {
        Self {
            base,
            mode: Mode::Pending(surveyor),
            dependent: BTreeSet::new(),
        }
    }

    /// A parser that only collects evidence.
    pub(crate) fn surveying() -> Self {
        Self {
            base: Conventions::UNKNOWN,
            mode: Mode::Surveying(Survey::default()),
            dependent: BTreeSet::new(),
        }
    }

    /// The evidence that [`Self::surveying`] has collected.
    pub(crate) fn into_survey(self) -> Survey {
        match self.mode {
            Mode::Surveying(survey) | Mode::Surveyed(survey) => survey,
            Mode::Isolated | Mode::Pending(_) | Mode::Failed(_) => Survey::default(),
        }
    }

    /// Fails if the survey did, in which case the cells parsed since must be discarded.
    pub(crate) fn check(&self) -> Result<(), FileReadError> {
        match &self.mode {
            Mode::Failed(error) => Err(error.clone()),
            Mode::Isolated | Mode::Pending(_) | Mode::Surveyed(_) | Mode::Surveying(_) => Ok(()),
        }
    }

    /// Parses a cell of `column`. The error includes the value and a hint.
    pub(crate) fn parse(
        &mut self,
        column: &str,
        text: &str,
        target: Option<DataType>,
    ) -> Result<Value, String> {
        if let Mode::Surveying(survey) = &mut self.mode {
            survey.observe(column, text, target);
            return Ok(Value::Null);
        }
        if !Conventions::UNKNOWN.is_ambiguous(text, target) {
            return cell::parse_with(text, target, self.base);
        }
        let conventions = match self.base.is_ambiguous(text, target) {
            true => self.surveyed(column),
            false => self.base,
        };
        let parsed = cell::parse_with(text, target, conventions);
        // Without its declared type, `1.000` would be inferred as a float, which converts to the integer 1.
        let is_dotted_integer =
            matches!(target, Some(DataType::Int32 | DataType::Int64)) && text.contains('.');
        if !self.dependent.contains(column) && (is_dotted_integer || parsed != cell::parse(text, target)) {
            self.dependent.insert(column.to_owned());
        }
        parsed
    }

    /// Whether a cell of `column` would be read differently without the conventions of its file.
    pub(crate) fn needs_conventions(&self, column: &str) -> bool {
        self.dependent.contains(column)
    }

    fn surveyed(&mut self, column: &str) -> Conventions {
        if matches!(self.mode, Mode::Pending(_))
            && let Mode::Pending(surveyor) = std::mem::replace(&mut self.mode, Mode::Isolated)
        {
            self.mode = surveyor().map_or_else(Mode::Failed, Mode::Surveyed);
        }
        match &self.mode {
            Mode::Surveyed(survey) => survey.conventions(column),
            Mode::Isolated | Mode::Pending(_) | Mode::Failed(_) | Mode::Surveying(_) => self.base,
        }
    }
}
