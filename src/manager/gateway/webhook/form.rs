//! Reads `application/x-www-form-urlencoded` text, which is also the form of a query.

use percent_encoding::percent_decode;

fn decoded(text: &[u8]) -> Vec<u8> {
    let spaced: Vec<u8> = text
        .iter()
        .map(|byte| if *byte == b'+' { b' ' } else { *byte })
        .collect();
    percent_decode(&spaced).collect()
}

fn pairs(form: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let pairs = form.split(|byte| *byte == b'&').filter(|pair| !pair.is_empty());
    pairs.map(|pair| {
        let mut parts = pair.splitn(2, |byte| *byte == b'=');
        (parts.next().unwrap_or_default(), parts.next().unwrap_or_default())
    })
}

/// The decoded names and values.
pub(super) fn fields(form: &[u8]) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
    pairs(form).map(|(name, value)| (decoded(name), decoded(value)))
}

/// The first value of a field whose name needs no escaping.
pub(super) fn field(form: &[u8], name: &str) -> Option<Vec<u8>> {
    let (_, value) = pairs(form).find(|(given, _)| *given == name.as_bytes())?;
    Some(decoded(value))
}
