//! Parses clauses and columns from tokens.

use super::token::{Span, Token, tokenize};
use super::vocabulary::{Entity, Kind, Vocabulary};
use super::{CLAUSES_MAX, Name};
use crate::{Comparison, ValuePredicate};

pub(super) struct Parser<'t> {
    text: &'t str,
    vocabulary: &'t Vocabulary,
    tokens: Vec<(Span, Token)>,
    next: usize,
}

impl<'t> Parser<'t> {
    pub(super) fn new(text: &'t str, vocabulary: &'t Vocabulary) -> Result<Self, String> {
        let tokens = tokenize(text).map_err(|(at, reason)| with_position(text, at, &reason))?;
        Ok(Self {
            text,
            vocabulary,
            tokens,
            next: 0,
        })
    }

    /// Parses clauses until the end of input.
    pub(super) fn filter(mut self) -> Result<Vec<(Name, ValuePredicate)>, String> {
        let mut clauses = Vec::new();
        while !self.is_at_end() {
            if !clauses.is_empty() && !self.eat_word("AND") {
                let reason = format!(
                    "Invalid clause(s) in filter string: '{}'; only AND joins clauses",
                    self.token_text()
                );
                return Err(self.error(&reason));
            }
            if clauses.len() == CLAUSES_MAX {
                return Err(self.error(&format!("a filter has at most {CLAUSES_MAX} clauses")));
            }
            clauses.push(self.clause()?);
        }
        Ok(clauses)
    }

    /// Parses a name and sort direction, followed by the end of input.
    pub(super) fn column(mut self) -> Result<(Name, bool), String> {
        let (name, _) = self.name()?;
        if name.entity == Entity::Dataset {
            return Err(
                "Datasets have no order; sort by a metric, a parameter, a tag or an attribute".to_owned(),
            );
        }
        let descending = self.eat_word("DESC");
        if !descending {
            self.eat_word("ASC");
        }
        if self.is_at_end() {
            Ok((name, descending))
        } else {
            Err(self.error(&format!(
                "'{}' is not expected; write ASC or DESC",
                self.token_text()
            )))
        }
    }

    fn clause(&mut self) -> Result<(Name, ValuePredicate), String> {
        let (name, kind) = self.name()?;
        let predicate = match kind {
            Kind::Number => self.numeric_predicate(&name)?,
            Kind::Text => self.string_predicate(&name)?,
        };
        Ok((name, predicate))
    }

    fn name(&mut self) -> Result<(Name, Kind), String> {
        let (entity, key) = match self.peek() {
            Some(Token::Word(key)) => (None, key.clone()),
            Some(Token::Name(entity, key)) => (entity.clone(), key.clone()),
            _ => {
                let reason = format!(
                    "Invalid clause(s) in filter string: '{}'; a name is expected",
                    self.token_text()
                );
                return Err(self.error(&reason));
            }
        };
        let entity = entity.map_or(Ok(Entity::Attribute), |entity| self.vocabulary.entity(&entity));
        let resolved = entity.and_then(|entity| {
            let (key, kind) = self.vocabulary.resolve(entity, &key)?;
            Ok((Name { entity, key }, kind))
        });
        let resolved = resolved.map_err(|reason| self.error(&reason))?;
        self.next += 1;
        Ok(resolved)
    }

    fn numeric_predicate(&mut self, name: &Name) -> Result<ValuePredicate, String> {
        let Some(Token::Comparison(comparison)) = self.peek().cloned() else {
            return Err(self.error(&self.invalid_comparator(name, "=, !=, <, <=, >, >=")));
        };
        self.next += 1;
        let Some(Token::Number(number)) = self.peek().cloned() else {
            let what = match name.entity {
                Entity::Attribute => format!("numeric attribute: {}", name.key),
                _ => name.entity.name().to_owned(),
            };
            let reason = format!(
                "Expected numeric value type for {what}. Found {}",
                self.token_text()
            );
            return Err(self.error(&reason));
        };
        self.next += 1;
        Ok(ValuePredicate::Number(comparison, number))
    }

    fn string_predicate(&mut self, name: &Name) -> Result<ValuePredicate, String> {
        let can_be_missing = matches!(name.entity, Entity::Param | Entity::Tag);
        match self.peek() {
            Some(Token::Comparison(Comparison::Equal)) => return Ok(ValuePredicate::Is(self.value(name)?)),
            Some(Token::Comparison(Comparison::Unequal)) => {
                return Ok(ValuePredicate::IsNot(self.value(name)?));
            }
            _ => {}
        }
        for (word, ignore_case) in [("LIKE", false), ("ILIKE", true)] {
            if self.is_word(word) {
                let pattern = self.value(name)?;
                return Ok(ValuePredicate::Like {
                    pattern,
                    any_case: ignore_case,
                });
            }
        }
        let start = self.next;
        if can_be_missing && self.eat_word("IS") {
            let is_not_null = self.eat_word("NOT");
            if self.eat_word("NULL") {
                return Ok(if is_not_null { ValuePredicate::Present } else { ValuePredicate::Missing });
            }
        } else if !can_be_missing {
            let is_negated = self.eat_word("NOT");
            if self.eat_word("IN") {
                let strings = self.list()?;
                return Ok(if is_negated {
                    ValuePredicate::NoneOf(strings)
                } else {
                    ValuePredicate::OneOf(strings)
                });
            }
        }
        self.next = start;
        let supported = if can_be_missing {
            "=, !=, LIKE, ILIKE, IS NULL, IS NOT NULL"
        } else {
            "=, !=, LIKE, ILIKE, IN, NOT IN"
        };
        Err(self.error(&self.invalid_comparator(name, supported)))
    }

    /// Skips the next token and parses a string.
    fn value(&mut self, name: &Name) -> Result<String, String> {
        self.next += 1;
        let Some(Token::Text(text)) = self.peek().cloned() else {
            let reason = format!(
                "Expected a quoted string value for {} (e.g. 'my-value'). Got value {}",
                name.entity.name(),
                self.token_text()
            );
            return Err(self.error(&reason));
        };
        self.next += 1;
        Ok(text)
    }

    /// Parses a non-empty, parenthesized list of strings.
    fn list(&mut self) -> Result<Vec<String>, String> {
        let mut strings = Vec::new();
        let mut expected = Token::Open;
        while self.peek() == Some(&expected) {
            self.next += 1;
            let Some(Token::Text(text)) = self.peek().cloned() else {
                break;
            };
            strings.push(text);
            self.next += 1;
            if self.peek() == Some(&Token::Close) {
                self.next += 1;
                return Ok(strings);
            }
            expected = Token::Comma;
        }
        let reason = "While parsing a list in the query, expected a non-empty list of string values";
        Err(self.error(&format!(
            "{reason}, as ('a', 'b'), but got '{}'",
            self.token_text()
        )))
    }

    fn invalid_comparator(&self, name: &Name, supported: &str) -> String {
        let Name { entity, key } = name;
        let entity = entity.name();
        format!(
            "Invalid comparator '{}' for {entity} '{key}', not one of {supported}",
            self.token_text()
        )
    }

    fn peek(&self) -> Option<&Token> {
        self.tokens.get(self.next).map(|(_, token)| token)
    }

    fn is_at_end(&self) -> bool {
        self.next == self.tokens.len()
    }

    fn is_word(&self, expected: &str) -> bool {
        matches!(self.peek(), Some(Token::Word(word)) if word.eq_ignore_ascii_case(expected))
    }

    fn eat_word(&mut self, expected: &str) -> bool {
        let is_next = self.is_word(expected);
        self.next += usize::from(is_next);
        is_next
    }

    /// The next token's source text; empty at the end.
    fn token_text(&self) -> &str {
        let token = self.tokens.get(self.next);
        token.map_or("", |((from, to), _)| &self.text[*from..*to])
    }

    /// An error at the next token.
    fn error(&self, reason: &str) -> String {
        let token = self.tokens.get(self.next);
        with_position(
            self.text,
            token.map_or(self.text.len(), |((from, _), _)| *from),
            reason,
        )
    }
}

/// Appends the 1-based character position to a message.
fn with_position(text: &str, at: usize, reason: &str) -> String {
    format!("{reason} (at character {})", text[..at].chars().count() + 1)
}
