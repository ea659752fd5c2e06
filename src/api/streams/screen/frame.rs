//! The JSON frames of the screen mode, and the conversion of terminal cells to runs of styled text.

use avt::{Cell, Color, Pen, Rgb};
use serde::Serialize;

/// The changes to a screen since the previous frame. `docs/reference/api.md` describes the fields.
#[derive(Debug, Serialize)]
pub(super) struct Frame {
    pub rows: usize,
    pub columns: usize,
    pub cursor: Cursor,
    pub application_cursor_keys: bool,
    pub bracketed_paste: bool,
    pub alternate: bool,
    pub changed: Vec<ChangedRow>,
    pub scrolled: Vec<Vec<Run>>,
    pub skipped: u64,
    pub clear_scrollback: bool,
}

impl Frame {
    /// The text of the WebSocket message.
    pub fn encode(self) -> serde_json::Result<String> {
        #[derive(Serialize)]
        struct Tagged {
            screen: Frame,
        }
        serde_json::to_string(&Tagged { screen: self })
    }
}

#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Cursor {
    pub row: usize,
    pub column: usize,
    pub visible: bool,
}

#[derive(Debug, Serialize)]
pub(super) struct ChangedRow {
    pub row: usize,
    pub runs: Vec<Run>,
}

/// Adjacent characters with the same style and the same width.
#[derive(Debug, Serialize)]
pub(super) struct Run {
    pub text: String,
    /// The number of cells that the text covers.
    width: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    fg: Option<Colour>,
    #[serde(skip_serializing_if = "Option::is_none")]
    bg: Option<Colour>,
    #[serde(skip_serializing_if = "is_false")]
    bold: bool,
    #[serde(skip_serializing_if = "is_false")]
    faint: bool,
    #[serde(skip_serializing_if = "is_false")]
    italic: bool,
    #[serde(skip_serializing_if = "is_false")]
    underline: bool,
    #[serde(skip_serializing_if = "is_false")]
    strikethrough: bool,
    #[serde(skip_serializing_if = "is_false")]
    blink: bool,
    #[serde(skip_serializing_if = "is_false")]
    inverse: bool,
}

fn is_false(flag: &bool) -> bool {
    !flag
}

impl Run {
    fn empty(pen: &Pen) -> Self {
        Self {
            text: String::new(),
            width: 0,
            fg: pen.foreground().map(Colour::from),
            bg: pen.background().map(Colour::from),
            bold: pen.is_bold(),
            faint: pen.is_faint(),
            italic: pen.is_italic(),
            underline: pen.is_underline(),
            strikethrough: pen.is_strikethrough(),
            blink: pen.is_blink(),
            inverse: pen.is_inverse(),
        }
    }
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum Colour {
    /// An index into the 256 colours of xterm.
    Palette(u8),
    /// `#rrggbb`.
    Hex(String),
}

impl From<Color> for Colour {
    fn from(color: Color) -> Self {
        match color {
            Color::Indexed(index) => Self::Palette(index),
            Color::RGB(Rgb { r, g, b }) => Self::Hex(format!("#{r:02x}{g:02x}{b:02x}")),
        }
    }
}

/// Converts a row to runs, without its trailing blanks.
pub(super) fn runs(cells: &[Cell]) -> Vec<Run> {
    let blank = Cell::default();
    let used = cells
        .iter()
        .rposition(|cell| *cell != blank)
        .map_or(0, |last| last + 1);
    let (mut runs, mut previous) = (Vec::new(), None);
    // The second cell of a wide character has the width 0.
    for cell in cells[..used].iter().filter(|cell| cell.width() > 0) {
        let style = Some((cell.pen(), cell.width()));
        if style != previous {
            runs.push(Run::empty(cell.pen()));
            previous = style;
        }
        if let Some(run) = runs.last_mut() {
            run.text.push(cell.char());
            run.width += usize::from(cell.width());
        }
    }
    runs
}
