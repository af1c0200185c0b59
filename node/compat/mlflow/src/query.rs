//! Query string parsing.

use super::refused::Refused;

/// The parameters in their order, decoded.
pub(super) fn parameters(query: &str) -> Result<Vec<(String, String)>, Refused> {
    let pairs = query.split('&').filter(|pair| !pair.is_empty());
    let decode = |pair: &str| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        Ok((decoded(name)?, decoded(value)?))
    };
    pairs.map(decode).collect()
}

/// Decodes a URL-encoded string.
pub(super) fn decoded(text: &str) -> Result<String, Refused> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut left = text.bytes();
    while let Some(byte) = left.next() {
        bytes.push(match byte {
            b'+' => b' ',
            b'%' => {
                let digit = |byte: Option<u8>| char::from(byte?).to_digit(16);
                let value = digit(left.next()).zip(digit(left.next()));
                let value = value.and_then(|(high, low)| u8::try_from(high * 16 + low).ok());
                value.ok_or_else(|| {
                    Refused::invalid(format!("`{text}` has a `%` without two hexadecimal digits"))
                })?
            }
            other => other,
        });
    }
    String::from_utf8(bytes).map_err(|_| Refused::invalid(format!("`{text}` is not valid UTF-8")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_come_back_as_they_were_before_they_were_sent() {
        let read = |query| {
            let parameters = parameters(query).ok()?.into_iter();
            Some(
                parameters
                    .map(|(name, value)| format!("{name}:{value}"))
                    .collect::<Vec<_>>(),
            )
        };
        assert_eq!(
            read("filter=name+%3D+%27a%26b%27&order_by=a&order_by=b&c&&d=%C3%A9=").unwrap(),
            ["filter:name = 'a&b'", "order_by:a", "order_by:b", "c:", "d:é="]
        );
        for broken in ["a=%", "a=%4", "a=%zz", "a=%ff"] {
            assert_eq!(read(broken), None, "{broken}");
        }
    }
}
