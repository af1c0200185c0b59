//! Walks the elements of an XML part in bounded memory. Names are compared without their namespace prefix.

use std::borrow::Cow;
use std::io::{self, BufReader, Read};

use quick_xml::escape::{resolve_xml_entity, unescape};
use quick_xml::events::attributes::Attributes;
use quick_xml::events::{BytesRef, Event};

use super::archive::{Archive, Part};
use super::corrupt;
use crate::FileReadError;

/// The maximum size of a cell's text, and of any other XML text or tag. Excel allows 32,767 characters in a cell.
pub(super) const TEXT_BYTES_MAX: usize = 2 << 20;
/// The parser keeps the names of all open elements.
const DEPTH_MAX: usize = 256;
const NAME_BYTES_MAX: usize = 256;

/// A position in an XML document, at the start tag of its current element.
pub(super) struct Xml {
    reader: quick_xml::Reader<BufReader<Metered>>,
    buffer: Vec<u8>,
    /// The current start tag without its brackets, and the length of its name.
    tag: String,
    name_length: usize,
    /// The number of open elements.
    depth: usize,
    /// Whether the current element closes itself, and still counts as open.
    is_empty: bool,
}

/// An open element.
#[derive(Debug, Clone, Copy)]
pub(super) struct Scope(usize);

impl Scope {
    /// The whole document.
    pub(super) const DOCUMENT: Self = Self(0);
}

impl Xml {
    /// Opens a part, if it exists.
    pub(super) fn open(archive: &Archive, name: &str) -> Result<Option<Self>, FileReadError> {
        Ok(archive.part(name)?.map(|part| Self {
            reader: quick_xml::Reader::from_reader(BufReader::new(Metered { part, bytes: 0 })),
            buffer: Vec::new(),
            tag: String::new(),
            name_length: 0,
            depth: 0,
            is_empty: false,
        }))
    }

    /// Opens a part that must exist.
    pub(super) fn require(archive: &Archive, name: &str) -> Result<Self, FileReadError> {
        Self::open(archive, name)?.ok_or_else(|| corrupt(format!("part `{name}` is missing")))
    }

    /// The size of the part that is not read yet.
    pub(super) fn remaining_bytes(&self) -> u64 {
        self.reader.get_ref().get_ref().part.remaining
    }

    /// The current element.
    pub(super) const fn scope(&self) -> Scope {
        Scope(self.depth)
    }

    /// Moves to the next element at any depth within `scope`. Returns `false` at the end of `scope`.
    pub(super) fn next_in(&mut self, scope: Scope) -> Result<bool, FileReadError> {
        self.advance(scope, None)
    }

    /// Moves to the end of the current element.
    pub(super) fn skip(&mut self) -> Result<(), FileReadError> {
        let scope = self.scope();
        while self.next_in(scope)? {}
        Ok(())
    }

    /// Appends the text of the current element, and moves to its end.
    pub(super) fn read_text(&mut self, text: &mut String) -> Result<(), FileReadError> {
        let scope = self.scope();
        while self.advance(scope, Some(text))? {}
        Ok(())
    }

    pub(super) fn name(&self) -> &str {
        local(&self.tag[..self.name_length])
    }

    /// The values of the named attributes of the current element.
    pub(super) fn attributes<const N: usize>(
        &self,
        names: [&str; N],
    ) -> Result<[Option<Cow<'_, str>>; N], FileReadError> {
        let mut values = [const { None }; N];
        let mut attributes = Attributes::new(&self.tag, self.name_length);
        for attribute in attributes.with_checks(false) {
            let attribute = attribute.map_err(corrupt)?;
            let key = attribute.key.as_ref();
            let position = names.iter().position(|name| *name == local(key));
            if let Some(position) = position
                && !key.starts_with("xmlns")
            {
                values[position] = Some(if attribute.value.contains('&') {
                    Cow::Owned(unescape(&attribute.value).map_err(corrupt)?.into_owned())
                } else {
                    attribute.value
                });
            }
        }
        Ok(values)
    }

    fn advance(&mut self, scope: Scope, mut text: Option<&mut String>) -> Result<bool, FileReadError> {
        self.depth -= usize::from(std::mem::take(&mut self.is_empty));
        while self.depth >= scope.0 {
            self.buffer.clear();
            self.reader.get_mut().get_mut().bytes = 0;
            let event = match self.reader.read_event_into(&mut self.buffer) {
                Ok(event) => event,
                Err(_) if self.reader.get_ref().get_ref().bytes > TEXT_BYTES_MAX => return Err(too_long()),
                Err(error) => return Err(corrupt(error)),
            };
            let is_empty = matches!(event, Event::Empty(_));
            match (event, &mut text) {
                (Event::Start(tag) | Event::Empty(tag), _) => {
                    self.tag.clear();
                    self.tag.push_str(&tag);
                    self.name_length = tag.name().as_ref().len();
                    self.is_empty = is_empty;
                    self.depth += 1;
                    return if self.depth <= DEPTH_MAX && self.name_length <= NAME_BYTES_MAX {
                        Ok(true)
                    } else {
                        Err(corrupt("its XML is nested too deeply, or has too long a name"))
                    };
                }
                (Event::End(_), _) => self.depth = self.depth.saturating_sub(1),
                (Event::Eof, _) if self.depth == 0 => break,
                (Event::Eof, _) => return Err(corrupt("its XML is truncated")),
                (Event::Text(more), Some(text)) => append(text, &more.xml10_content())?,
                (Event::CData(more), Some(text)) => append(text, &more.xml10_content())?,
                (Event::GeneralRef(name), Some(text)) => append(text, &resolve(&name)?)?,
                _ => {}
            }
        }
        Ok(false)
    }
}

/// Appends to a text within [`TEXT_BYTES_MAX`].
pub(super) fn append(text: &mut String, more: &str) -> Result<(), FileReadError> {
    if text.len() + more.len() > TEXT_BYTES_MAX {
        return Err(too_long());
    }
    text.push_str(more);
    Ok(())
}

/// Whether an attribute is the boolean true.
pub(super) fn is_true(value: Option<&str>) -> bool {
    matches!(value, Some("1" | "true"))
}

fn local(name: &str) -> &str {
    name.split_once(':').map_or(name, |(_, local)| local)
}

fn resolve(name: &BytesRef<'_>) -> Result<Cow<'static, str>, FileReadError> {
    match name.resolve_char_ref().map_err(corrupt)? {
        Some(character) => Ok(character.to_string().into()),
        None => resolve_xml_entity(name)
            .map(Cow::from)
            .ok_or_else(|| corrupt("its XML has an unknown entity")),
    }
}

fn too_long() -> FileReadError {
    FileReadError::new(
        format!("the workbook has a cell or an XML tag of more than {TEXT_BYTES_MAX} bytes"),
        "shorten it, or write the rows as CSV or Parquet",
    )
}

/// Fails once an event is too large, because the parser would buffer any amount.
struct Metered {
    part: Part,
    /// The bytes read since the current event began.
    bytes: usize,
}

impl Read for Metered {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.bytes > TEXT_BYTES_MAX {
            return Err(io::Error::other("the text is too large"));
        }
        let count = self.part.read(buffer)?;
        self.bytes += count;
        Ok(count)
    }
}
