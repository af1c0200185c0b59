//! Number format codes, as far as they change what a number means. Pure.

/// Excel's limit for a code. The rest of a longer one is ignored.
const CODE_CHARS_MAX: usize = 255;

/// How a cell's number is read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum NumberFormat {
    Plain,
    /// Days since the workbook's epoch.
    Date,
    /// A number of days.
    Duration,
    /// A code that shows leading digits which the number lacks, such as `00000`.
    Padded(Box<str>),
}

/// What a padded format shows for a number.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Shown {
    /// No digits besides the number's own.
    Number,
    Text(String),
    /// Leading digits, together with rounding, scaling or a symbol that depends on the locale.
    Unsupported,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Token {
    /// A place for a digit: `0`, `#` or `?`.
    Digit(char),
    Literal(char),
    Point,
    /// The start of an exponent or of a fraction's denominator.
    Suffix,
    /// Digit grouping, a percent sign or a currency.
    Symbol,
    Date,
    Elapsed,
}

/// One of a code's alternatives, which semicolons separate.
#[derive(Debug, Default)]
struct Section {
    /// A comparison such as `<=9999`.
    condition: Option<String>,
    tokens: Vec<Token>,
}

impl NumberFormat {
    /// The format with a predefined ID. Those from 27 to 36 and from 50 to 58 are East Asian dates, and those from 71 to 81 Thai.
    pub(super) const fn built_in(id: u32) -> Self {
        match id {
            14..=22 | 27..=36 | 45 | 47 | 50..=58 | 71..=78 | 80 | 81 => Self::Date,
            46 | 79 => Self::Duration,
            _ => Self::Plain,
        }
    }

    pub(super) fn parse(code: &str) -> Self {
        let code: String = code.chars().take(CODE_CHARS_MAX).collect();
        if is_thai_date(&code) {
            return if code.starts_with('[') { Self::Duration } else { Self::Date };
        }
        let sections = sections(&code);
        let mut tokens = sections[0].tokens.iter();
        match tokens.find(|token| matches!(token, Token::Date | Token::Elapsed)) {
            Some(Token::Elapsed) => Self::Duration,
            Some(_) => Self::Date,
            None if sections.iter().any(Section::is_padded) => Self::Padded(code.into()),
            None => Self::Plain,
        }
    }
}

/// Formats a number with the code of a [`NumberFormat::Padded`]. A negative one always has a minus sign.
pub(super) fn show(code: &str, value: f64) -> Shown {
    let sections = sections(code);
    let section = sections.iter().find(|section| section.applies_to(value));
    let Some(section) = section.filter(|section| section.is_padded() && value.is_finite()) else {
        return Shown::Number;
    };
    let digits = value.abs().to_string();
    let (integer, fraction) = digits.split_once('.').unwrap_or((&digits, ""));
    let (whole, rest) = section.split();
    let sign = if value < 0.0 { "-" } else { "" };
    match fill_integer(whole, integer).zip(fill_fraction(rest, fraction)) {
        Some((whole, rest)) if format!("{whole}{rest}") == digits => Shown::Number,
        Some((whole, rest)) => Shown::Text(format!("{sign}{whole}{rest}")),
        None if section.has_digit_prefix() || integer.len() < section.digits_min() => Shown::Unsupported,
        None => Shown::Number,
    }
}

/// Whether a code has only Thai date letters and separators. Next to a number, those letters are part of a unit such as the baht.
fn is_thai_date(code: &str) -> bool {
    let is_letter = |character: char| "วดปชนท".contains(character);
    let is_allowed = |character: char| is_letter(character) || "[]/-:.,\\ 0".contains(character);
    code.trim_start_matches('[').starts_with(is_letter) && code.chars().all(is_allowed)
}

/// Fills the places from the right. The first one takes all remaining digits.
fn fill_integer(tokens: &[Token], integer: &str) -> Option<String> {
    let first = tokens.iter().position(|token| matches!(token, Token::Digit(_)))?;
    let mut digits = integer.trim_start_matches('0').chars().rev();
    let mut reversed = Vec::new();
    for (position, token) in tokens.iter().enumerate().rev() {
        match *token {
            Token::Digit(place) => reversed.extend(digits.next().or((place == '0').then_some('0'))),
            Token::Literal(character) => reversed.push(character),
            _ => return None,
        }
        if position == first {
            reversed.extend(digits.by_ref());
        }
    }
    Some(reversed.into_iter().rev().collect())
}

/// Fills the places from the left; `None` if the number would be rounded.
fn fill_fraction(tokens: &[Token], fraction: &str) -> Option<String> {
    let mut digits = fraction.chars();
    let mut text = String::new();
    for token in tokens {
        match *token {
            Token::Digit(place) => text.extend(digits.next().or((place == '0').then_some('0'))),
            Token::Literal(character) => text.push(character),
            Token::Point if text.is_empty() => text.push('.'),
            _ => return None,
        }
    }
    digits.next().is_none().then_some(text)
}

impl Section {
    fn is_padded(&self) -> bool {
        self.digits_min() > 1 || self.has_digit_prefix()
    }

    /// The tokens of the integer part, and the others.
    fn split(&self) -> (&[Token], &[Token]) {
        let is_end = |token: &Token| matches!(token, Token::Point | Token::Suffix);
        let end = self.tokens.iter().position(is_end);
        self.tokens.split_at(end.unwrap_or(self.tokens.len()))
    }

    /// The number of integer places from the first `0` on.
    fn digits_min(&self) -> usize {
        let tokens = self.split().0.iter();
        let padded = tokens.skip_while(|token| **token != Token::Digit('0'));
        padded.filter(|token| matches!(token, Token::Digit(_))).count()
    }

    /// Whether literal digits precede the number, as in `"0"#`.
    fn has_digit_prefix(&self) -> bool {
        let first = self
            .tokens
            .iter()
            .position(|token| matches!(token, Token::Digit(_)));
        let mut prefix = self.tokens.iter().take(first.unwrap_or(0));
        prefix.any(|token| matches!(token, Token::Literal('0'..='9')))
    }

    fn applies_to(&self, value: f64) -> bool {
        let Some(condition) = &self.condition else {
            return true;
        };
        let limit = condition.trim_start_matches(['<', '=', '>']);
        let operator = &condition[..condition.len() - limit.len()];
        limit.trim().parse().is_ok_and(|limit: f64| {
            (operator.contains('<') && value < limit)
                || (operator.contains('=') && value == limit)
                || (operator.contains('>') && value > limit)
        })
    }

    /// Adds the text between square brackets: a condition, a unit of elapsed time, a currency, a locale or a color.
    fn add_bracketed(&mut self, text: &str) {
        let repeats = |unit: char| text.chars().all(|letter| letter.eq_ignore_ascii_case(&unit));
        if text.starts_with(['<', '=', '>']) {
            self.condition = Some(text.to_owned());
        } else if !text.is_empty() && ['h', 'm', 's'].into_iter().any(repeats) {
            self.tokens.push(Token::Elapsed);
        } else if text.starts_with('$') && !text.starts_with("$-") {
            self.tokens.push(Token::Symbol);
        }
    }
}

/// Splits a code into at least one section.
fn sections(code: &str) -> Vec<Section> {
    let mut sections = Vec::new();
    let mut section = Section::default();
    let mut characters = code.chars();
    while let Some(character) = characters.next() {
        let rest = characters.as_str();
        let continues_with = |word: &str| {
            rest.get(..word.len())
                .is_some_and(|next| next.eq_ignore_ascii_case(word))
        };
        let tokens = &mut section.tokens;
        match character.to_ascii_lowercase() {
            ';' => sections.push(std::mem::take(&mut section)),
            '"' => tokens.extend(
                characters
                    .by_ref()
                    .take_while(|it| *it != '"')
                    .map(Token::Literal),
            ),
            '\\' => tokens.extend(characters.next().map(Token::Literal)),
            // The next character only aligns or fills the cell.
            '_' | '*' => drop(characters.next()),
            '[' => section.add_bracketed(&String::from_iter(
                characters.by_ref().take_while(|it| *it != ']'),
            )),
            'g' if continues_with("eneral") => {
                characters = rest["eneral".len()..].chars();
                tokens.push(Token::Digit('0'));
            }
            '0' | '#' | '?' => tokens.push(Token::Digit(character)),
            '.' => tokens.push(Token::Point),
            ',' | '%' => tokens.push(Token::Symbol),
            '/' => tokens.push(Token::Suffix),
            'e' if rest.starts_with(['+', '-']) => tokens.push(Token::Suffix),
            // `b`, `e` and `g` are eras and their years, and `aaa` is a weekday.
            'y' | 'm' | 'd' | 'h' | 's' | 'b' | 'e' | 'g' => tokens.push(Token::Date),
            'a' if continues_with("aa") || continues_with("/p") => tokens.push(Token::Date),
            _ => tokens.push(Token::Literal(character)),
        }
    }
    sections.push(section);
    sections
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unquoted_date_letters_and_leading_zeros_change_a_number() {
        let plain = [
            "",
            "General",
            "@",
            "0",
            "0.00",
            "0.00E+00",
            "# ??/100",
            "#,##0;[Red]-#,##0",
            "0.0\" days\"",
            "0\\h",
            "[$USD-409] #,##0.00",
            "_(* #,##0_);_(* \\(#,##0\\);_(* \"-\"??_);_(@_)",
        ];
        let dates = [
            "yyyy-mm-dd;@",
            "[$-F800]dddd",
            "h:mm AM/PM",
            "mm:ss.000",
            "DD.MM.YY",
        ];
        for (codes, expected) in [
            (&plain[..], NumberFormat::Plain),
            (&dates, NumberFormat::Date),
            (&["[h]:mm", "[Red][MM]:ss"], NumberFormat::Duration),
        ] {
            for code in codes {
                assert_eq!(NumberFormat::parse(code), expected, "{code}");
            }
        }
    }

    #[test]
    fn thai_formats_are_dates_by_id_and_by_code() {
        for (id, code, expected) in [
            (70, "t# ??/??", NumberFormat::Plain),
            (71, "ว/ด/ปปปป", NumberFormat::Date),
            (72, "ว-ดดด-ปป", NumberFormat::Date),
            (73, "ว-ดดด", NumberFormat::Date),
            (74, "ดดด-ปป", NumberFormat::Date),
            (75, "ช:นน", NumberFormat::Date),
            (76, "ช:นน:ทท", NumberFormat::Date),
            (77, "ว/ด/ปปปป ช:นน", NumberFormat::Date),
            (78, "นน:ทท", NumberFormat::Date),
            (79, "[ช]:นน:ทท", NumberFormat::Duration),
            (80, "นน:ทท.0", NumberFormat::Date),
            (81, "d/m/bb", NumberFormat::Date),
            (164, "#,##0.00 บาท", NumberFormat::Plain),
        ] {
            assert_eq!(NumberFormat::built_in(id), expected, "{id}");
            assert_eq!(NumberFormat::parse(code), expected, "{code}");
        }
    }

    #[test]
    fn padded_numbers_are_shown_in_full_or_not_at_all() {
        let text = |text: &str| Shown::Text(text.to_owned());
        for (code, value, expected) in [
            ("00000", 2134.0, text("02134")),
            ("00000", 0.0, text("00000")),
            ("00000;[Red]00000", -7.0, text("-00007")),
            ("00000", 123_456.0, Shown::Number),
            ("00000", 12_345.5, Shown::Number),
            ("00000", 2134.5, Shown::Unsupported),
            ("000.00", 2.5, text("002.50")),
            ("000\\-00\\-0000", 12_345_678.0, text("012-34-5678")),
            ("\"ID-\"0000", 123_456.0, text("ID-123456")),
            ("\"0\"General", 171.0, text("0171")),
            ("0#\" \"##\" \"##", 61_234.0, text("06 12 34")),
            ("[<=99999]00000;00000-0000", 2134.0, text("02134")),
            ("[<=99999]00000;00000-0000", 21_341_234.0, text("02134-1234")),
            ("00,000", 2134.0, Shown::Unsupported),
            ("00,000", 21_345.0, Shown::Number),
        ] {
            assert_eq!(NumberFormat::parse(code), NumberFormat::Padded(code.into()));
            assert_eq!(show(code, value), expected, "{value} as {code}");
        }
    }
}
