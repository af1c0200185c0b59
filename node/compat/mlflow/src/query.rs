//! Query string parsing.

use super::error::MlflowError;

/// The parameters in their order, decoded.
pub(super) fn parameters(query: &str) -> Result<Vec<(String, String)>, MlflowError> {
    let pairs = query.split('&').filter(|pair| !pair.is_empty());
    let decode = |pair: &str| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        Ok((url_decode(name)?, url_decode(value)?))
    };
    pairs.map(decode).collect()
}

/// Decodes a URL-encoded string.
pub(super) fn url_decode(text: &str) -> Result<String, MlflowError> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        bytes.push(match byte {
            b'+' => b' ',
            b'%' => {
                let digit = |byte: Option<u8>| char::from(byte?).to_digit(16);
                let value = digit(rest.next()).zip(digit(rest.next()));
                let value = value.and_then(|(high, low)| u8::try_from(high * 16 + low).ok());
                value.ok_or_else(|| {
                    MlflowError::invalid(format!("`{text}` has a `%` without two hexadecimal digits"))
                })?
            }
            other => other,
        });
    }
    String::from_utf8(bytes).map_err(|_| MlflowError::invalid(format!("`{text}` is not valid UTF-8")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_decoded_in_order() {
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
        for malformed in ["a=%", "a=%4", "a=%zz", "a=%ff"] {
            assert_eq!(read(malformed), None, "{malformed}");
        }
    }
}
