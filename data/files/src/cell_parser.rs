//! Parses the text cells of one file by the conventions of their columns.
//!
//! The first ambiguous cell triggers a survey, which is a second pass over the whole file. Earlier cells were unambiguous, so the
//! result is the same as if the survey had come first, and a file without ambiguous cells is read once.

use covey_state::{DataType, Value};

use crate::conventions::{Conventions, Survey};
use crate::{FileReadError, cell};

/// Reads the file again with [`CellParser::surveying`].
pub(crate) type Surveyor = Box<dyn FnOnce() -> Result<Survey, FileReadError> + Send>;

/// Parses text cells.
pub(crate) struct CellParser {
    /// The conventions that are known without a survey.
    base: Conventions,
    mode: Mode,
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
        }
    }

    /// A parser for the cells of a file.
    pub(crate) fn for_file(base: Conventions, surveyor: Surveyor) -> Self {
        Self {
            base,
            mode: Mode::Pending(surveyor),
        }
    }

    /// A parser that only collects evidence.
    pub(crate) fn surveying() -> Self {
        Self {
            base: Conventions::UNKNOWN,
            mode: Mode::Surveying(Survey::default()),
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
        let conventions = match self.base.is_ambiguous(text, target) {
            true => self.surveyed(column),
            false => self.base,
        };
        cell::parse_with(text, target, conventions)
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
