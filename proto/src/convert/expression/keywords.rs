//! Decides which words of an expression are keywords. Few are reserved, so a feature may be called `user`, `date` or `interval`.

use sqlparser::keywords::Keyword as K;
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// Keywords everywhere.
#[rustfmt::skip]
const RESERVED: [K; 19] = [
    K::AND, K::OR, K::NOT, K::IS, K::NULL, K::TRUE, K::FALSE, K::IN, K::BETWEEN, K::DISTINCT, K::FROM,
    K::CASE, K::WHEN, K::THEN, K::ELSE, K::END, K::CAST, K::AS, K::EXTRACT,
];

/// Keywords after an operand, where no name can stand. An operand follows them.
const OPERATORS: [K; 3] = [K::LIKE, K::ILIKE, K::ZONE];

/// Keywords after an operand that continue it or an operator.
#[rustfmt::skip]
const SUFFIXES: [K; 21] = [
    K::AT, K::TIME, K::YEAR, K::YEARS, K::QUARTER, K::MONTH, K::MONTHS, K::WEEK, K::WEEKS, K::DAY, K::DAYS, K::HOUR, K::HOURS,
    K::MINUTE, K::MINUTES, K::SECOND, K::SECONDS, K::MILLISECOND, K::MILLISECONDS, K::MICROSECOND, K::MICROSECONDS,
];

/// Turns every other word into an identifier. Unquoted identifiers are case-insensitive.
pub(super) fn normalize(tokens: &mut [TokenWithSpan]) {
    let tokens = tokens.iter_mut().map(|token| &mut token.token);
    let mut tokens = tokens
        .filter(|token| !matches!(token, Token::Whitespace(_)))
        .peekable();
    let mut follows_operand = false;
    while let Some(token) = tokens.next() {
        let Token::Word(word) = token else {
            follows_operand = matches!(
                token,
                Token::RParen | Token::Number(..) | Token::SingleQuotedString(_)
            );
            continue;
        };
        let starts_literal = matches!(
            (word.keyword, tokens.peek()),
            (
                K::INTERVAL | K::DATE | K::TIMESTAMP,
                Some(Token::SingleQuotedString(_))
            ) | (K::INTERVAL, Some(Token::Number(..) | Token::LParen))
        );
        follows_operand = match word.keyword {
            _ if word.quote_style.is_some() => true,
            K::NOT => follows_operand,
            K::NULL | K::TRUE | K::FALSE | K::END => true,
            keyword if starts_literal || RESERVED.contains(&keyword) => false,
            keyword if follows_operand && OPERATORS.contains(&keyword) => false,
            keyword if follows_operand && SUFFIXES.contains(&keyword) => true,
            _ => {
                word.keyword = K::NoKeyword;
                word.value.make_ascii_lowercase();
                true
            }
        };
    }
}
