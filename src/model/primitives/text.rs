//! Texts of others: files as people's editors write them, and words that go to a terminal.
//!
//! A terminal acts on some characters: they colour, move the cursor, begin a line or turn the order of what follows.
//! Others it does not show at all, so that two texts look the same. Whoever writes a reason could so make up a row in
//! somebody else's table. Such a text is refused where a person gives it, made plain where a program does ([`sanitize`]),
//! and escaped wherever it is shown: [`escaped`] in tables and logs, [`escaped_json`] in JSON.

use std::{
    borrow::Cow,
    io::{self, Read},
    ops::RangeInclusive,
};

/// The size limit of a file that is read as text: a spec, a configuration, a token or a certificate.
const MAX_TEXT_FILE_BYTES: u64 = 32 << 20;

/// Why bytes are no text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the content is not valid UTF-8 text")]
pub struct NotText;

/// What a terminal acts on, or passes over, instead of showing it: controls, what has no width, what turns the order of
/// the text, line ends, fillers, tags. The two joiners are not among them, nor is what makes an emoji of the
/// character before it: some languages and many texts can't be written without.
const ACTS: [RangeInclusive<char>; 19] = [
    '\0'..='\u{1f}',
    '\u{7f}'..='\u{9f}',
    '\u{ad}'..='\u{ad}',
    '\u{34f}'..='\u{34f}',
    '\u{61c}'..='\u{61c}',
    '\u{115f}'..='\u{1160}',
    '\u{17b4}'..='\u{17b5}',
    '\u{180e}'..='\u{180e}',
    '\u{200b}'..='\u{200b}',
    '\u{200e}'..='\u{200f}',
    '\u{2028}'..='\u{202e}',
    '\u{2060}'..='\u{206f}',
    '\u{3164}'..='\u{3164}',
    '\u{feff}'..='\u{feff}',
    '\u{ffa0}'..='\u{ffa0}',
    '\u{fff0}'..='\u{fffb}',
    '\u{1bca0}'..='\u{1bca3}',
    '\u{1d173}'..='\u{1d17a}',
    '\u{e0000}'..='\u{e0fff}',
];

/// Whether a terminal acts on a character instead of showing it.
fn acts(c: char) -> bool {
    if c.is_ascii() {
        return c.is_ascii_control();
    }
    ACTS.iter().any(|range| range.contains(&c))
}

/// [`is_plain`] as a regular expression, for descriptions.
pub fn plain_pattern() -> String {
    let shown = |c: char| {
        if u32::from(c) < 0x100 {
            format!(r"\x{:02x}", u32::from(c))
        } else {
            c.to_string()
        }
    };
    let ranges = ACTS
        .iter()
        .map(|range| format!("{}-{}", shown(*range.start()), shown(*range.end())));
    format!("^[^{}]*$", ranges.collect::<String>())
}

/// Whether a text is one line that any terminal shows as it is.
pub fn is_plain(text: &str) -> bool {
    !text.chars().any(acts)
}

/// A text with a blank for each character that a terminal acts on.
fn plain(text: &str) -> impl Iterator<Item = char> {
    text.chars().map(|c| if acts(c) { ' ' } else { c })
}

/// Reduces untrusted text to one plain line of at most `most` characters. All text from a runner, an engine or an agent
/// passes through this function before it is stored or used in a reason or an error.
pub fn sanitize(text: &str, most: usize) -> String {
    plain(text.trim()).take(most).collect()
}

/// A size with its unit, such as `1.5 GiB`. Stored rejections are built with this, so a change needs a new cluster version.
pub fn byte_size(count: u64) -> String {
    const UNITS: [&str; 4] = ["KiB", "MiB", "GiB", "TiB"];
    let mut value = count as f64;
    let mut unit = "B";
    for larger in UNITS {
        if value < 1024.0 {
            break;
        }
        value /= 1024.0;
        unit = larger;
    }
    if unit == "B" {
        format!("{count} B")
    } else {
        format!("{value:.1} {unit}")
    }
}

/// The delimiter before a program's output in a reason. It is part of the stored format, so it must never change.
const LAST_WORDS: &str = "; its last words: ";

/// Appends the output of a process or health check to a reason, so that [`without_output`] hides it in any text that includes the
/// reason. Output must enter a reason in no other way.
pub fn quote_output(reason: &str, output: &str) -> String {
    // Otherwise a part of the output could pass for a clause of the reason, and not be hidden.
    let output = sanitize(output, usize::MAX).replace("; ", ", ");
    format!("{reason}{LAST_WORDS}{output}")
}

/// A text with reasons in it, in the wording for people. The stored delimiter stays in JSON.
pub fn for_people(text: &str) -> Cow<'_, str> {
    if quotes_output(text) {
        return text.replace(LAST_WORDS, "; last output: ").into();
    }
    text.into()
}

/// Whether a reason quotes output, or did before it was hidden.
pub fn quotes_output(reason: &str) -> bool {
    reason.contains(LAST_WORDS)
}

/// Replaces the output that a reason quotes with `(hidden)`. Only those who may read an agent's logs may see it.
///
/// The quotation has no end marker, so everything after it is dropped, except for known advice at the end. Events are built
/// with this, so a change needs a new cluster version.
pub fn without_output(reason: &str) -> String {
    const ADVICE: [&str; 5] = [
        "its user cannot write to ",
        "starts again in ",
        "it is placed anew in ",
        "it was moved 5 times",
        "`quorate agent ",
    ];
    let Some((head, tail)) = reason.split_once(LAST_WORDS) else {
        return reason.to_owned();
    };
    let mut hidden = tail;
    while let Some((rest, clause)) = hidden.rsplit_once("; ")
        && ADVICE.iter().any(|start| clause.starts_with(start))
    {
        hidden = rest;
    }
    format!("{head}{LAST_WORDS}(hidden){}", &tail[hidden.len()..])
}

/// A text for one line of a terminal: what the terminal would act on is written out, such as `\u{1b}` or `\n`.
pub fn escaped(text: &str) -> Cow<'_, str> {
    escape(text, |_| false)
}

/// As [`escaped`], of several lines.
pub fn escaped_lines(text: &str) -> Cow<'_, str> {
    escape(text, |c| c == '\n')
}

/// As [`escaped_lines`], with tabs, for what stands in a file.
pub fn escaped_text(text: &str) -> Cow<'_, str> {
    escape(text, |c| matches!(c, '\n' | '\t'))
}

fn escape(text: &str, stays: impl Fn(char) -> bool) -> Cow<'_, str> {
    let acts = |c: char| acts(c) && !stays(c);
    if !text.contains(acts) {
        return text.into();
    }
    let mut shown = String::with_capacity(text.len() + 8);
    for c in text.chars() {
        match c {
            '\n' | '\r' | '\t' if acts(c) => shown.extend(c.escape_default()),
            c if acts(c) => shown.extend(c.escape_unicode()),
            c => shown.push(c),
        }
    }
    shown.into()
}

/// JSON that any terminal shows as it is, and that means the same. Line ends between its values stay.
pub fn escaped_json(json: &str) -> Cow<'_, str> {
    let acts = |c: char| acts(c) && c != '\n';
    if !json.contains(acts) {
        return json.into();
    }
    // All but line ends, which JSON has outside of texts only, stands in a text.
    let mut shown = String::with_capacity(json.len() + 8);
    for c in json.chars() {
        if acts(c) {
            for unit in c.encode_utf16(&mut [0; 2]) {
                shown.push_str(&format!("\\u{unit:04x}"));
            }
        } else {
            shown.push(c);
        }
    }
    shown.into()
}

/// What a person wrote into a file, without the byte order mark that some editors begin with. What a redirection
/// in PowerShell leaves, which is UTF-16, is text as well.
///
/// # Errors
/// [`NotText`].
pub fn written(bytes: Vec<u8>) -> Result<String, NotText> {
    let wide = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        let (units, odd) = rest.as_chunks::<2>();
        let units: Vec<u16> = units.iter().map(|two| unit(*two)).collect();
        let text = String::from_utf16(&units).map_err(|_| NotText)?;
        odd.is_empty().then_some(text).ok_or(NotText)
    };
    match &bytes[..] {
        [0xef, 0xbb, 0xbf, rest @ ..] => String::from_utf8(rest.to_vec()).map_err(|_| NotText),
        [0xff, 0xfe, rest @ ..] => wide(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => wide(rest, u16::from_be_bytes),
        _ => String::from_utf8(bytes).map_err(|_| NotText),
    }
}

/// Reads a text file and decodes it as [`written`] does.
///
/// # Errors
/// The reader's errors, and an error for more than 32 MiB or for bytes that are not text.
pub fn read_text(reader: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    reader.take(MAX_TEXT_FILE_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_TEXT_FILE_BYTES {
        let limit = MAX_TEXT_FILE_BYTES >> 20;
        return Err(io::Error::other(format!(
            "the content is larger than {limit} MiB"
        )));
    }
    written(bytes).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_terminal_would_act_on_is_written_out() {
        let evil = "evil\u{1b}[31mred\u{9b}2J\nfake-row\u{202e}";
        assert!(!is_plain(evil));
        assert_eq!(escaped(evil), r"evil\u{1b}[31mred\u{9b}2J\nfake-row\u{202e}");
        assert_eq!(escaped_lines("a\tb\nc\r"), "a\\tb\nc\\r");
        assert_eq!(plain(evil).collect::<String>(), "evil [31mred 2J fake-row ");
        for fine in ["", "Grüße, 世界 👋🏽 ❤\u{fe0f}", "نمی\u{200c}خواهم", r"C:\new"] {
            assert!(is_plain(fine) && escaped(fine) == fine, "{fine}");
        }
    }

    #[test]
    fn hiding_output_retains_the_rescheduling_delay_in_both_wordings() {
        for advice in [
            "starts again in a new placement after 4 s",
            "it is placed anew in 4 s",
        ] {
            assert_eq!(
                without_output(&format!("crashed{LAST_WORDS}top; secret; {advice}")),
                format!("crashed{LAST_WORDS}(hidden); {advice}")
            );
        }
    }

    #[test]
    fn quoted_output_is_hidden_whatever_the_words_around_and_in_it() {
        let output = "secret; starts again in secret;\t`quorate agent secret; its last words: secret";
        for (before, after) in [("crashed", ""), ("it broke", "; retrying soon")] {
            let reason = format!("replica 1: {}{after}", quote_output(before, output));
            assert!(quotes_output(&reason) && reason.contains("secret"));
            let hidden = format!("replica 1: {before}; its last words: (hidden)");
            assert_eq!(without_output(&reason), hidden);
        }
    }

    #[test]
    fn what_is_not_seen_is_written_out() {
        for hidden in [
            '\u{ad}',
            '\u{200b}',
            '\u{200f}',
            '\u{2060}',
            '\u{206a}',
            '\u{3164}',
            '\u{feff}',
            '\u{e0041}',
            '\u{e0100}',
        ] {
            let text = format!("pro{hidden}duction");
            assert!(!is_plain(&text), "{hidden:?}");
            assert_eq!(plain(&text).collect::<String>(), "pro duction");
            assert_eq!(escaped(&text), format!("pro{}duction", hidden.escape_unicode()));
        }
    }

    #[test]
    fn the_pattern_of_plain_texts_names_every_range() {
        let pattern = plain_pattern();
        assert!(pattern.starts_with(r"^[^\x00-\x1f\x7f-\x9f\xad-\xad") && pattern.ends_with("\u{e0fff}]*$"));
        assert_eq!(pattern.matches('-').count(), ACTS.len());
        assert!(ACTS.is_sorted_by_key(|range| *range.start()), "each stands once");
    }

    #[test]
    fn json_means_the_same_when_it_is_escaped() {
        let value = serde_json::json!({"a\u{9b}": ["\u{1b}[31m", "\u{202e}\n\u{e0041}", "ü"], "b": 1});
        let json = serde_json::to_string_pretty(&value).unwrap();
        assert!(!json.lines().all(is_plain));
        let shown = escaped_json(&json);
        assert!(
            shown.lines().all(is_plain) && shown.contains(r"\udb40\udc41"),
            "{shown}"
        );
        assert_eq!(serde_json::from_str::<serde_json::Value>(&shown).unwrap(), value);
    }

    #[test]
    fn a_byte_order_mark_is_no_part_of_a_text() {
        let utf16 =
            |text: &str, bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<_>>();
        for bytes in [
            b"qat_\xc3\xa4".to_vec(),
            b"\xef\xbb\xbfqat_\xc3\xa4".to_vec(),
            utf16("\u{feff}qat_ä", u16::to_le_bytes),
            utf16("\u{feff}qat_ä", u16::to_be_bytes),
        ] {
            assert_eq!(written(bytes.clone()).as_deref(), Ok("qat_ä"), "{bytes:x?}");
        }
        for bytes in [&b"\xff"[..], b"\xff\xfea", b"\xef\xbb\xbf\xff"] {
            assert_eq!(written(bytes.to_vec()), Err(NotText), "{bytes:x?}");
        }
    }
}
