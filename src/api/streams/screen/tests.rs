//! Tests of the emulator and its scheduler, without a connection.

use std::time::{Duration, Instant};

use proptest::prelude::*;
use serde_json::{Value, json};

use super::{
    ScreenScheduler,
    emulator::Emulator,
    frame::{Frame, Run},
};
use crate::model::TerminalSize;

/// An emulator whose first frame has been sent.
fn screen(rows: u16, columns: u16) -> Emulator {
    let mut screen = Emulator::new(TerminalSize { rows, columns }).unwrap();
    screen.frame();
    screen
}

/// Emulates in the smallest possible slices, and returns their number.
fn feed(screen: &mut Emulator, output: impl AsRef<[u8]>) -> usize {
    screen.push(output.as_ref());
    let mut slices = 0;
    while screen.has_pending() {
        screen.advance(Instant::now());
        slices += 1;
    }
    slices
}

fn text(runs: &[Run]) -> String {
    runs.iter().map(|run| run.text.as_str()).collect()
}

fn changed(frame: &Frame) -> Vec<String> {
    let rows = frame.changed.iter();
    rows.map(|row| format!("{}:{}", row.row, text(&row.runs)))
        .collect()
}

#[test]
fn a_frame_has_styled_runs_the_cursor_and_the_modes() {
    let mut screen = screen(3, 20);
    feed(
        &mut screen,
        "\n\x1b[1;32mok\x1b[0m a日本\x1b[48;2;16;32;48;4m<b>\x1b[?1h\x1b[?25l",
    );
    let runs = json!([
        {"text": "ok", "width": 2, "fg": 2, "bold": true},
        {"text": " a", "width": 2},
        {"text": "日本", "width": 4},
        {"text": "<b>", "width": 3, "bg": "#102030", "underline": true},
    ]);
    let expected = json!({"screen": {
        "rows": 3, "columns": 20, "cursor": {"row": 1, "column": 11, "visible": false},
        "application_cursor_keys": true, "bracketed_paste": false, "alternate": false,
        "changed": [{"row": 1, "runs": runs}], "scrolled": [], "skipped": 0, "clear_scrollback": false,
    }});
    let sent: Value = serde_json::from_str(&screen.frame().encode().unwrap()).unwrap();
    assert_eq!(sent, expected);
    assert!(!screen.is_dirty() && screen.frame().changed.is_empty());
}

#[test]
fn characters_and_escape_sequences_may_be_split_across_reads() {
    let output = ["é\x1b[2C日🦀".as_bytes(), b"\xff\xe6\x97!"].concat();
    for size in 1..=output.len() {
        let mut screen = screen(1, 20);
        for part in output.chunks(size) {
            feed(&mut screen, part);
        }
        assert_eq!(changed(&screen.frame()), ["0:é  日🦀\u{fffd}\u{fffd}!"], "{size}");
    }
}

#[test]
fn lines_that_scroll_off_are_sent_once_except_from_the_alternate_screen() {
    let mut screen = screen(2, 10);
    feed(&mut screen, "a\r\nb\r\nc\r\nd");
    let frame = screen.frame();
    assert_eq!(
        Vec::from_iter(frame.scrolled.iter().map(|line| text(line))),
        ["a", "b"]
    );
    assert_eq!(changed(&frame), ["0:c", "1:d"]);

    feed(&mut screen, "\x1b[?1049h\r\nx\r\ny\r\nz");
    let frame = screen.frame();
    assert!(frame.alternate && frame.scrolled.is_empty());
    feed(&mut screen, "\x1b[?1049l");
    assert_eq!(changed(&screen.frame()), ["0:c", "1:d"]);

    feed(&mut screen, "\x1b[H\x1b[2J\x1b[3J");
    let frame = screen.frame();
    assert!(frame.clear_scrollback && frame.scrolled.is_empty());
}

#[test]
fn a_flood_keeps_the_newest_lines_and_counts_the_rest() {
    for (columns, kept) in [(10, 1000), (400, 200)] {
        let mut screen = screen(1, columns);
        feed(
            &mut screen,
            String::from_iter((1..=3000).map(|n| format!("{n}\r\n"))),
        );
        let frame = screen.frame();
        assert_eq!((frame.scrolled.len(), frame.skipped), (kept, 3000 - kept as u64));
        assert_eq!(text(&frame.scrolled[kept - 1]), "3000");
    }
}

#[test]
fn a_resize_reflows_the_text_and_is_clamped() {
    let mut screen = screen(3, 10);
    feed(&mut screen, "abcdefg");
    screen.resize(TerminalSize { rows: 4, columns: 4 });
    let frame = screen.frame();
    let lines = frame
        .scrolled
        .iter()
        .chain(frame.changed.iter().map(|row| &row.runs));
    assert_eq!(Vec::from_iter(lines.map(|line| text(line)))[..2], ["abcd", "efg"]);
    assert_eq!(frame.changed.len(), 4);
    for (asked, expected) in [(u16::MAX, (150, 400)), (0, (1, 2))] {
        screen.resize(TerminalSize {
            rows: asked,
            columns: asked,
        });
        let frame = screen.frame();
        assert_eq!((frame.rows, frame.columns), expected);
    }
}

#[test]
fn expensive_sequences_are_limited_and_can_be_interrupted() {
    let mut screen = screen(1, 100);
    feed(&mut screen, "x\x1b[65535b\x1b[8;9999;9999t");
    let frame = screen.frame();
    assert_eq!((frame.scrolled.len(), frame.skipped, frame.columns), (4, 0, 100));
    assert_eq!(feed(&mut screen, "\x1bc".repeat(320)), 10);
}

#[test]
fn a_screen_with_a_style_for_each_cell_is_sent_in_frames_of_bounded_size() {
    let mut screen = screen(40, 400);
    let cells = "\x1b[1;3;4;5;7;9;48;2;1;2;3;38;2;4;5;6m𝐀\x1b[38;2;7;8;9m𝐀";
    feed(&mut screen, cells.repeat(200 * 60));
    let mut rows = 0;
    while screen.is_dirty() {
        let frame = screen.frame();
        rows += frame.changed.len();
        assert!(frame.encode().unwrap().len() < 2 << 20);
    }
    assert_eq!(rows, 40);
}

#[tokio::test]
async fn a_panic_fails_only_its_own_turn_and_work_is_followed_by_a_pause() {
    let scheduler = ScreenScheduler::default();
    let failed = scheduler.run::<()>(|| panic!("a bug in the emulator")).await;
    assert!(failed.unwrap_err().contains("emulator failed"));
    let (started, work) = (Instant::now(), Duration::from_millis(20));
    scheduler.run(move || std::thread::sleep(work)).await.unwrap();
    assert!(scheduler.run(Instant::now).await.unwrap() >= started + 2 * work);
}

fn fragment() -> impl Strategy<Value = Vec<u8>> {
    let control = r"\x1b\[\??([0-9]{0,5}|1049|6|7|4)(;[0-9]{0,2})?[@-~]|\x1b[78cDEM]|\x1b#8";
    prop_oneof![
        control.prop_map(String::into_bytes),
        "[a 日\u{301}\t\r\n\x08]{1,9}".prop_map(String::into_bytes),
        prop::collection::vec(any::<u8>(), 1..4),
    ]
}

proptest! {
    #[test]
    fn arbitrary_output_and_resizes_keep_frames_within_the_screen(
        steps in prop::collection::vec((prop::collection::vec(fragment(), 0..12), 0..6_u16, 0..9_u16), 1..8),
    ) {
        let mut screen = screen(4, 6);
        for (output, rows, columns) in steps {
            feed(&mut screen, output.concat());
            let frame = screen.frame();
            prop_assert!(frame.cursor.row < frame.rows && frame.cursor.column < frame.columns);
            for row in &frame.changed {
                let text = text(&row.runs);
                prop_assert!(row.row < frame.rows && text.chars().count() <= frame.columns);
                prop_assert!(!text.contains(|c| matches!(c, '\0'..='\x1f' | '\x7f'..='\u{9f}')), "{:?}", text);
            }
            screen.resize(TerminalSize { rows, columns });
        }
    }
}
