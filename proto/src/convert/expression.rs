//! Parses SQL transformation expressions into the tree stored in the log.

mod keywords;
mod time;

use covey_state::Value;
use covey_state::catalog::transformation::{DEPTH_MAX, Expression, Function, Transformation, is_json_path};
use sqlparser::ast::{self, BinaryOperator as Binary, Expr, UnaryOperator as Unary};
use sqlparser::dialect::GenericDialect;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Token, Tokenizer};

use super::InvalidField;
use crate::v1;

/// Maximum expression length in bytes.
const TEXT_BYTES_MAX: usize = 4_096;
/// Maximum number of characters of rejected input quoted in an error.
const QUOTED_MAX: usize = 60;

/// Function aliases used by other SQL databases.
const ALIASES: [(&str, Function); 13] = [
    ("pow", Function::Power),
    ("ceiling", Function::Ceil),
    ("substr", Function::Substring),
    ("ifnull", Function::Coalesce),
    ("dow", Function::DayOfWeek),
    ("list_contains", Function::Contains),
    ("doy", Function::DayOfYear),
    ("weekofyear", Function::Week),
    ("datediff", Function::DateDiff),
    ("datetrunc", Function::DateTrunc),
    ("instr", Function::Position),
    ("list_element", Function::ListExtract),
    ("list_mean", Function::ListMean),
];

/// Type names accepted in casts.
const CASTS: [(&[&str], Function); 3] = [
    (&["float64", "double", "float"], Function::ToFloat),
    (&["int64", "bigint", "integer", "int"], Function::ToInteger),
    (&["string", "text", "varchar"], Function::ToText),
];

type ParseResult = Result<Expression, String>;

impl TryFrom<v1::Transformation> for Transformation {
    type Error = InvalidField;

    fn try_from(transformation: v1::Transformation) -> Result<Self, InvalidField> {
        let v1::Transformation {
            name,
            expression: text,
        } = transformation;
        let expression = parse(&text).map_err(|reason| InvalidField::new("expression", reason))?;
        Ok(Self {
            name,
            text,
            expression,
            is_rounded: false,
        })
    }
}

impl From<Transformation> for v1::Transformation {
    fn from(transformation: Transformation) -> Self {
        Self {
            name: transformation.name,
            expression: transformation.text,
        }
    }
}

/// Parses an expression without resolving names or checking types.
///
/// # Errors
/// Describes the syntax error and its location.
pub fn parse(text: &str) -> ParseResult {
    if text.len() > TEXT_BYTES_MAX {
        return Err(format!(
            "it has {} bytes, the limit is {TEXT_BYTES_MAX}",
            text.len()
        ));
    }
    let tokens = Tokenizer::new(&GenericDialect, text).tokenize_with_location();
    let mut tokens = tokens.map_err(|error| error.to_string())?;
    // The parser has no recursion limit for nested array types.
    if tokens.iter().any(|token| token.token == Token::LBracket) {
        return Err(unsupported(&Token::LBracket));
    }
    keywords::normalize(&mut tokens);
    let parser = Parser::new(&GenericDialect).with_recursion_limit(DEPTH_MAX);
    let mut parser = parser.with_tokens_with_locations(tokens);
    let parsed = parser.parse_expr().map_err(|error| match error {
        ParserError::TokenizerError(reason) | ParserError::ParserError(reason) => reason,
        ParserError::RecursionLimitExceeded => too_deep(),
    })?;
    match parser.peek_token() {
        end if end.token == Token::EOF => convert(&parsed, 0),
        trailing => Err(format!(
            "expected end of expression, found `{}`{}",
            trailing.token, trailing.span.start
        )),
    }
}

fn too_deep() -> String {
    format!("operations are nested more than {DEPTH_MAX} levels deep")
}

fn unsupported(syntax: &dyn std::fmt::Display) -> String {
    let quoted: String = syntax.to_string().chars().take(QUOTED_MAX).collect();
    format!("`{quoted}` is not supported in transformations")
}

fn negated(is_negated: bool, expression: Expression) -> Expression {
    if is_negated {
        Expression::Call(Function::Not, vec![expression])
    } else {
        expression
    }
}

fn call<'a>(function: Function, arguments: impl IntoIterator<Item = &'a Expr>, depth: usize) -> ParseResult {
    let arguments = convert_all(arguments, depth)?;
    time::check_arguments(function, &arguments)?;
    check_json_path(function, &arguments)?;
    Ok(Expression::Call(function, arguments))
}

/// Rejects an invalid path, which would otherwise make every result null.
fn check_json_path(function: Function, arguments: &[Expression]) -> Result<(), String> {
    match (function, arguments) {
        (Function::JsonExtract, [_, Expression::Constant(Value::String(path))]) if !is_json_path(path) => {
            Err(format!(
                "`{path}` is not a JSON path such as `$.items[0].sku` or `$.\"unit price\"`"
            ))
        }
        _ => Ok(()),
    }
}

fn convert_all<'a>(
    arguments: impl IntoIterator<Item = &'a Expr>,
    depth: usize,
) -> Result<Vec<Expression>, String> {
    arguments
        .into_iter()
        .map(|argument| convert(argument, depth + 1))
        .collect()
}

fn convert(parsed: &Expr, depth: usize) -> ParseResult {
    if depth > DEPTH_MAX {
        return Err(too_deep());
    }
    let apply = |function, arguments: &[&Expr]| call(function, arguments.iter().copied(), depth);
    match parsed {
        Expr::Identifier(name) => Ok(Expression::Feature(name.value.clone())),
        Expr::CompoundIdentifier(parts) => {
            let parts: Vec<&str> = parts.iter().map(|part| part.value.as_str()).collect();
            Ok(Expression::Feature(parts.join("__")))
        }
        Expr::Value(value) => constant(&value.value).map(Expression::Constant),
        Expr::Nested(inner) => convert(inner, depth),
        Expr::UnaryOp {
            op: Unary::Minus,
            expr,
        } => apply(Function::Negate, &[expr]),
        Expr::UnaryOp { op: Unary::Not, expr } => apply(Function::Not, &[expr]),
        Expr::BinaryOp { left, op, right } => binary(op, left, right, depth),
        Expr::IsNull(inner) => apply(Function::IsNull, &[inner]),
        Expr::IsNotNull(inner) => Ok(negated(true, apply(Function::IsNull, &[inner])?)),
        Expr::IsDistinctFrom(one, other) => apply(Function::IsDistinct, &[one, other]),
        Expr::IsNotDistinctFrom(one, other) => Ok(negated(true, apply(Function::IsDistinct, &[one, other])?)),
        Expr::Between {
            expr,
            negated: not,
            low,
            high,
        } => Ok(negated(*not, apply(Function::Between, &[expr, low, high])?)),
        Expr::In {
            expr,
            target: ast::InTarget::List(list),
            negated: not,
            ..
        } => Ok(negated(
            *not,
            call(Function::In, [&**expr].into_iter().chain(list), depth)?,
        )),
        Expr::Case {
            operand,
            conditions,
            else_result,
            ..
        } => {
            let null = Expr::value(ast::Value::Null);
            let pairs = conditions.iter().flat_map(|when| [&when.condition, &when.result]);
            let arguments = operand.as_deref().into_iter().chain(pairs);
            let function = operand.as_ref().map_or(Function::Case, |_| Function::Switch);
            call(
                function,
                arguments.chain([else_result.as_deref().unwrap_or(&null)]),
                depth,
            )
        }
        Expr::Cast { expr, data_type, .. } => apply(cast_to(&data_type.to_string())?, &[expr]),
        Expr::Extract { field, expr, .. } => apply(resolve_function(&field.to_string())?, &[expr]),
        Expr::Function(function) => convert_function_call(function, depth),
        other => convert_string_or_time(other, depth),
    }
}

fn convert_string_or_time(parsed: &Expr, depth: usize) -> ParseResult {
    match parsed {
        Expr::Like {
            negated: not,
            any: false,
            expr,
            pattern,
            escape_char: None,
        } => Ok(negated(*not, call(Function::Like, [&**expr, &**pattern], depth)?)),
        Expr::ILike {
            negated: not,
            any: false,
            expr,
            pattern,
            escape_char: None,
        } => {
            let lower = |text: &Expr| call(Function::Lower, [text], depth + 1);
            Ok(negated(
                *not,
                Expression::Call(Function::Like, vec![lower(expr)?, lower(pattern)?]),
            ))
        }
        Expr::AtTimeZone { timestamp, time_zone } => {
            call(Function::TimeZone, [&**time_zone, &**timestamp], depth)
        }
        Expr::TypedString(literal) => time::literal(literal),
        Expr::Interval(_) => Err(time::MISPLACED_INTERVAL.to_owned()),
        other => Err(unsupported(other)),
    }
}

fn constant(value: &ast::Value) -> Result<Value, String> {
    match value {
        ast::Value::Null => Ok(Value::Null),
        ast::Value::Boolean(boolean) => Ok(Value::Bool(*boolean)),
        ast::Value::SingleQuotedString(text) => Ok(Value::String(text.clone())),
        ast::Value::Number(digits, false) => {
            let float = digits.parse().ok().filter(|number: &f64| number.is_finite());
            let number = digits
                .parse()
                .ok()
                .map(Value::Int64)
                .or(float.map(Value::Float64));
            number.ok_or_else(|| format!("`{digits}` is not a finite number"))
        }
        other => Err(unsupported(other)),
    }
}

fn binary(operator: &Binary, left: &Expr, right: &Expr, depth: usize) -> ParseResult {
    if let (Binary::Plus | Binary::Minus, at, Expr::Interval(interval))
    | (Binary::Plus, Expr::Interval(interval), at) = (operator, left, right)
    {
        let sign = if *operator == Binary::Plus { 1 } else { -1 };
        return time::add_interval(convert(at, depth + 1)?, interval, sign, depth);
    }
    let (function, arguments) = match operator {
        Binary::Plus => (Function::Add, [left, right]),
        Binary::Minus => (Function::Subtract, [left, right]),
        Binary::Multiply => (Function::Multiply, [left, right]),
        Binary::Divide => (Function::Divide, [left, right]),
        Binary::Modulo => (Function::Remainder, [left, right]),
        Binary::StringConcat => (Function::Join, [left, right]),
        Binary::And => (Function::And, [left, right]),
        Binary::Or => (Function::Or, [left, right]),
        Binary::Eq | Binary::NotEq => (Function::Equal, [left, right]),
        Binary::Lt => (Function::Less, [left, right]),
        Binary::LtEq => (Function::AtMost, [left, right]),
        Binary::Gt => (Function::Less, [right, left]),
        Binary::GtEq => (Function::AtMost, [right, left]),
        other => return Err(unsupported(other)),
    };
    Ok(negated(
        *operator == Binary::NotEq,
        call(function, arguments, depth)?,
    ))
}

fn convert_function_call(function: &ast::Function, depth: usize) -> ParseResult {
    let list = match (&function.parameters, &function.args) {
        (ast::FunctionArguments::None, ast::FunctionArguments::List(list))
            if list.duplicate_treatment.is_none() =>
        {
            list
        }
        (_, _) => return Err(unsupported(&function.name)),
    };
    let arguments = list.args.iter().map(|argument| match argument {
        ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(argument)) => Ok(argument),
        _ => Err(format!("`{}` takes only positional arguments", function.name)),
    });
    match function.name.to_string().as_str() {
        "now" if list.args.is_empty() => Ok(Expression::Now),
        "date_part" => time::date_part(convert_all(arguments.collect::<Result<Vec<_>, _>>()?, depth)?),
        name => call(
            resolve_function(name)?,
            arguments.collect::<Result<Vec<_>, _>>()?,
            depth,
        ),
    }
}

fn resolve_function(name: &str) -> Result<Function, String> {
    let built_in = || {
        Function::CALLED
            .iter()
            .map(|function| (function.word(), *function))
    };
    let found = built_in()
        .chain(ALIASES)
        .find(|(word, _)| word.eq_ignore_ascii_case(name));
    found.map(|(_, function)| function).ok_or_else(|| {
        let known: Vec<&str> = built_in().map(|(word, _)| word).collect();
        format!(
            "unknown function `{name}`; supported functions: now, {}",
            known.join(", ")
        )
    })
}

fn cast_to(name: &str) -> Result<Function, String> {
    let found = CASTS.into_iter().find(|(words, _)| words.contains(&name));
    let found = found.map(|(_, function)| function);
    found.ok_or_else(|| format!("cannot cast to `{name}`; supported types: float64, int64 and string"))
}

#[cfg(test)]
mod tests;
