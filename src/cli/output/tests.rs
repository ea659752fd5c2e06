//! Tests of tables, pages and figures.

use super::*;

struct Pair(&'static str, &'static str);

impl Row for Pair {
    fn head(wide: bool) -> Vec<&'static str> {
        if wide { vec!["NAME", "MORE"] } else { vec!["NAME"] }
    }

    fn cells(&self, wide: bool) -> Vec<String> {
        let all = [self.0, self.1].map(str::to_owned);
        all[..if wide { 2 } else { 1 }].to_vec()
    }
}

fn table(rows: &[Pair], wide: bool) -> String {
    super::table(
        &Pair::head(wide),
        rows.iter().map(|row| row.cells(wide)).collect(),
    )
}

#[test]
fn tables_have_no_trailing_blanks_and_wide_ones_more_columns() {
    let rows = [Pair("a", "x"), Pair("long-name", "y")];
    let narrow = table(&rows, false);
    assert_eq!(narrow.lines().count(), 3);
    assert!(narrow.lines().all(|line| line == line.trim_end()), "{narrow:?}");
    assert!(!narrow.contains('x') && table(&rows, true).contains('x'));
}

#[test]
fn what_somebody_wrote_makes_no_row_and_no_colour() {
    let rows = [Pair("evil\u{1b}[31mred\nfake-row  ready", "x"), Pair("b", "y")];
    let text = table(&rows, false);
    assert!(text.lines().count() == 3 && !text.contains('\u{1b}'), "{text}");
    assert!(text.contains(r"evil\u{1b}[31mred\nfake-row"), "{text}");
}

#[tokio::test]
async fn all_pages_are_fetched_unless_limited() {
    let fetch = async |page: &Page| {
        let from: u64 = page.after.as_deref().map_or(0, |after| after.parse().unwrap());
        Ok(List {
            items: vec![from, from + 1],
            next: (from < 4).then(|| (from + 2).to_string()),
            revision: from,
        })
    };
    let whole = all_pages(Page::default(), fetch).await.unwrap();
    assert_eq!((whole.items, whole.next), (vec![0, 1, 2, 3, 4, 5], None));
    let limit = Some(2);
    let part = all_pages(
        Page {
            limit,
            ..Page::default()
        },
        fetch,
    )
    .await
    .unwrap();
    assert_eq!((part.items.len(), part.next), (2, Some("2".into())));
}

#[test]
fn figures_are_for_people() {
    assert_eq!((bytes(1), bytes(1536).as_str()), ("1 B".into(), "1.5 KiB"));
    assert_eq!(
        [span(5), span(600), span(90_000)],
        ["5s", "10m", "25h"].map(str::to_owned)
    );
    assert_eq!(
        word(&crate::model::DisconnectPolicy::AtLeastOnce),
        "at_least_once"
    );
}

#[test]
fn a_time_is_shown_in_utc_with_three_decimals() {
    assert_eq!(moment(Timestamp(0)), "1970-01-01T00:00:00.000Z");
    assert_eq!(moment(Timestamp(1_700_000_000_120)), "2023-11-14T22:13:20.120Z");
    assert_eq!(moment(Timestamp(u64::MAX)), "-");
}
