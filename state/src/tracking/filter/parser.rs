//! Parses clauses and columns from tokens.

use super::token::{Span, Token, tokens};
use super::vocabulary::{Entity, Kind, Vocabulary};
use super::{CLAUSES_MAX, Name};
use crate::tracking::{Comparison, Test};

pub(super) struct Parser<'t> {
    text: &'t str,
    vocabulary: &'t Vocabulary,
    tokens: Vec<(Span, Token)>,
    next: usize,
}

impl<'t> Parser<'t> {
    pub(super) fn new(text: &'t str, vocabulary: &'t Vocabulary) -> Result<Self, String> {
        let tokens = tokens(text).map_err(|(at, reason)| located(text, at, &reason))?;
        Ok(Self {
            text,
            vocabulary,
            tokens,
            next: 0,
        })
    }

    /// Parses clauses until the end of input.
    pub(super) fn filter(mut self) -> Result<Vec<(Name, Test)>, String> {
        let mut clauses = Vec::new();
        while !self.is_at_end() {
            if !clauses.is_empty() && !self.takes_word("AND") {
                let reason = format!(
                    "Invalid clause(s) in filter string: '{}'; only AND joins clauses",
                    self.piece()
                );
                return Err(self.wrong(&reason));
            }
            if clauses.len() == CLAUSES_MAX {
                return Err(self.wrong(&format!("a filter has at most {CLAUSES_MAX} clauses")));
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
        let descending = self.takes_word("DESC");
        if !descending {
            self.takes_word("ASC");
        }
        match self.is_at_end() {
            true => Ok((name, descending)),
            false => Err(self.wrong(&format!("'{}' is not expected; write ASC or DESC", self.piece()))),
        }
    }

    fn clause(&mut self) -> Result<(Name, Test), String> {
        let (name, kind) = self.name()?;
        let test = match kind {
            Kind::Number => self.number_test(&name)?,
            Kind::Text => self.text_test(&name)?,
        };
        Ok((name, test))
    }

    fn name(&mut self) -> Result<(Name, Kind), String> {
        let (entity, key) = match self.peek() {
            Some(Token::Word(key)) => (None, key.clone()),
            Some(Token::Name(entity, key)) => (entity.clone(), key.clone()),
            _ => {
                let reason = format!(
                    "Invalid clause(s) in filter string: '{}'; a name is expected",
                    self.piece()
                );
                return Err(self.wrong(&reason));
            }
        };
        let entity = entity.map_or(Ok(Entity::Attribute), |entity| self.vocabulary.entity(&entity));
        let resolved = entity.and_then(|entity| {
            let (key, kind) = self.vocabulary.resolve(entity, &key)?;
            Ok((Name { entity, key }, kind))
        });
        let resolved = resolved.map_err(|reason| self.wrong(&reason))?;
        self.next += 1;
        Ok(resolved)
    }

    fn number_test(&mut self, name: &Name) -> Result<Test, String> {
        let Some(Token::Comparison(comparison)) = self.peek().cloned() else {
            return Err(self.wrong(&self.no_comparator(name, "=, !=, <, <=, >, >=")));
        };
        self.next += 1;
        let Some(Token::Number(number)) = self.peek().cloned() else {
            let what = match name.entity {
                Entity::Attribute => format!("numeric attribute: {}", name.key),
                _ => name.entity.name().to_owned(),
            };
            let reason = format!("Expected numeric value type for {what}. Found {}", self.piece());
            return Err(self.wrong(&reason));
        };
        self.next += 1;
        Ok(Test::Number(comparison, number))
    }

    fn text_test(&mut self, name: &Name) -> Result<Test, String> {
        let can_be_missing = matches!(name.entity, Entity::Param | Entity::Tag);
        match self.peek() {
            Some(Token::Comparison(Comparison::Equal)) => return Ok(Test::Is(self.value(name)?)),
            Some(Token::Comparison(Comparison::Unequal)) => return Ok(Test::IsNot(self.value(name)?)),
            _ => {}
        }
        for (word, any_case) in [("LIKE", false), ("ILIKE", true)] {
            if self.is_word(word) {
                let pattern = self.value(name)?;
                return Ok(Test::Like { pattern, any_case });
            }
        }
        let begin = self.next;
        if can_be_missing && self.takes_word("IS") {
            let is_there = self.takes_word("NOT");
            if self.takes_word("NULL") {
                return Ok(if is_there { Test::Present } else { Test::Missing });
            }
        } else if !can_be_missing {
            let are_others = self.takes_word("NOT");
            if self.takes_word("IN") {
                let texts = self.list()?;
                return Ok(if are_others {
                    Test::NoneOf(texts)
                } else {
                    Test::OneOf(texts)
                });
            }
        }
        self.next = begin;
        let known = match can_be_missing {
            true => "=, !=, LIKE, ILIKE, IS NULL, IS NOT NULL",
            false => "=, !=, LIKE, ILIKE, IN, NOT IN",
        };
        Err(self.wrong(&self.no_comparator(name, known)))
    }

    /// Skips the next token and parses a string.
    fn value(&mut self, name: &Name) -> Result<String, String> {
        self.next += 1;
        let Some(Token::Text(text)) = self.peek().cloned() else {
            let reason = format!(
                "Expected a quoted string value for {} (e.g. 'my-value'). Got value {}",
                name.entity.name(),
                self.piece()
            );
            return Err(self.wrong(&reason));
        };
        self.next += 1;
        Ok(text)
    }

    /// Parses a non-empty, parenthesized list of strings.
    fn list(&mut self) -> Result<Vec<String>, String> {
        let mut texts = Vec::new();
        let mut expected = Token::Open;
        while self.peek() == Some(&expected) {
            self.next += 1;
            let Some(Token::Text(text)) = self.peek().cloned() else {
                break;
            };
            texts.push(text);
            self.next += 1;
            if self.peek() == Some(&Token::Close) {
                self.next += 1;
                return Ok(texts);
            }
            expected = Token::Comma;
        }
        let reason = "While parsing a list in the query, expected a non-empty list of string values";
        Err(self.wrong(&format!("{reason}, as ('a', 'b'), but got '{}'", self.piece())))
    }

    fn no_comparator(&self, name: &Name, known: &str) -> String {
        let Name { entity, key } = name;
        let entity = entity.name();
        format!(
            "Invalid comparator '{}' for {entity} '{key}', not one of {known}",
            self.piece()
        )
    }

    fn peek(&self) -> Option<&Token> {
        self.tokens.get(self.next).map(|(_, token)| token)
    }

    fn is_at_end(&self) -> bool {
        self.next == self.tokens.len()
    }

    fn is_word(&self, wanted: &str) -> bool {
        matches!(self.peek(), Some(Token::Word(word)) if word.eq_ignore_ascii_case(wanted))
    }

    fn takes_word(&mut self, wanted: &str) -> bool {
        let is_next = self.is_word(wanted);
        self.next += usize::from(is_next);
        is_next
    }

    /// The next token's source text; empty at the end.
    fn piece(&self) -> &str {
        let token = self.tokens.get(self.next);
        token.map_or("", |((from, to), _)| &self.text[*from..*to])
    }

    /// An error at the next token.
    fn wrong(&self, reason: &str) -> String {
        let token = self.tokens.get(self.next);
        located(
            self.text,
            token.map_or(self.text.len(), |((from, _), _)| *from),
            reason,
        )
    }
}

/// Appends the 1-based character position to a message.
fn located(text: &str, at: usize, reason: &str) -> String {
    format!("{reason} (at character {})", text[..at].chars().count() + 1)
}
