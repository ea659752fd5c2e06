//! Prints command results as tables for people, or as JSON or YAML for programs.

pub mod as_sent;
pub(super) mod destination;
pub(super) mod format;

use std::{
    collections::BTreeMap,
    io::{self, IsTerminal, Write},
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, SystemTime},
};

use comfy_table::{Table, presets::NOTHING};
use erased_serde::Serialize as Data;
use serde::{Serialize, Serializer};
use serde_json::{
    Value, json,
    value::{RawValue, to_raw_value},
};

pub use self::format::Format;
use self::format::bare;
use crate::{
    client::{
        ClientError, Page, originals,
        types::{Changed, Created, List, NewToken},
    },
    model::{
        Timestamp,
        text::{escaped, escaped_json, escaped_lines, escaped_text, for_people, is_plain},
    },
    terminal::error::CliError,
};

/// Something that can be a row.
pub trait Row {
    /// The names of the columns.
    fn head(wide: bool) -> Vec<&'static str>;
    /// The cells.
    fn cells(&self, wide: bool) -> Vec<String>;
}

/// The [`Row::head`] of a type.
pub(crate) type Head = fn(bool) -> Vec<&'static str>;

/// An object of a list behind a `dyn` reference, so that the code for lists is compiled only once.
pub(crate) trait Object: Data {
    /// Its [`Row::cells`].
    fn row(&self, wide: bool) -> Vec<String>;
}

impl<R: Row + Serialize> Object for R {
    fn row(&self, wide: bool) -> Vec<String> {
        self.cells(wide)
    }
}

impl Serialize for dyn Object + '_ {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        erased_serde::serialize(self, to)
    }
}

/// The same list, without the type of its objects.
pub(crate) fn objects<R: Object>(list: &List<R>) -> List<&dyn Object> {
    let mut items = Vec::<&dyn Object>::new();
    for item in &list.items {
        items.push(item);
    }
    List {
        items,
        next: list.next.clone(),
        revision: list.revision,
    }
}

/// Writes answers to standard output.
#[derive(Debug)]
pub struct Output {
    format: Format,
    headers: bool,
    /// Whether a document of YAML was written.
    begun: AtomicBool,
}

fn broken(error: io::Error) -> CliError {
    CliError::local(
        format!("cannot write to standard output: {error}"),
        "any change that the command requested was still applied",
    )
}

/// Writes all of it; a reader that went away, as `head` does, is no failure.
pub fn print(bytes: &[u8]) -> Result<(), CliError> {
    print_on(bytes).map(drop)
}

/// Writes bytes as they are, but to a terminal as a text that it does not act on.
pub fn print_raw(bytes: &[u8]) -> Result<(), CliError> {
    if io::stdout().is_terminal() {
        return print(escaped_text(&String::from_utf8_lossy(bytes)).as_bytes());
    }
    print(bytes)
}

/// Writes lines for people. What a terminal would act on is shown, whoever wrote it.
pub fn print_lines(text: &str) -> Result<(), CliError> {
    print(escaped_lines(&for_people(text)).as_bytes())
}

/// Writes a line of JSON. What a terminal would act on is written in another way, which means the same.
fn print_json(json: &str) -> Result<(), CliError> {
    print_json_on(json).map(drop)
}

/// As [`print_json`], of what goes on and on; whether anybody still reads it.
fn print_json_on(json: &str) -> Result<bool, CliError> {
    print_on(format!("{}\n", escaped_json(json)).as_bytes())
}

/// As [`print`], of what goes on and on; whether anybody still reads it.
pub fn print_on(bytes: &[u8]) -> Result<bool, CliError> {
    let mut out = io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        other => other.map(|()| true).map_err(broken),
    }
}

fn table(head: &[&str], rows: Vec<Vec<String>>) -> String {
    let head = head.iter().map(ToString::to_string).collect();
    aligned([head].into_iter().chain(rows))
}

/// Cells in columns, a line for each row.
pub fn aligned(rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let mut table = Table::new();
    table.load_style(NOTHING);
    for cells in rows {
        // Whoever wrote a reason or a label could make up rows otherwise.
        table.add_row(cells.iter().map(|cell| escaped(&for_people(cell)).into_owned()));
    }
    table
        .lines()
        .flat_map(|line| [line.trim_end().to_owned(), "\n".to_owned()])
        .collect()
}

/// What a row is called: its first cell.
pub fn name_of(cells: Vec<String>) -> String {
    cells.into_iter().next().unwrap_or_default()
}

impl Output {
    /// Whether the format is the default table.
    pub(crate) fn is_narrow_table(&self) -> bool {
        matches!(self.format, Format::Table)
    }

    pub fn new(format: Format) -> Self {
        originals::keep();
        Self {
            format,
            headers: true,
            begun: AtomicBool::new(false),
        }
    }

    /// With or without the first line of tables.
    pub fn headers(self, headers: bool) -> Self {
        Self { headers, ..self }
    }

    pub fn has_headers(&self) -> bool {
        self.headers
    }

    /// Whether only names are shown.
    pub fn is_names(&self) -> bool {
        matches!(self.format, Format::Name)
    }

    /// Whether the answer is for people.
    pub fn is_table(&self) -> bool {
        matches!(self.format, Format::Table | Format::Wide)
    }

    pub fn wide(&self) -> bool {
        matches!(self.format, Format::Wide)
    }

    /// A value as data. An answer is shown as the manager sent it.
    pub fn value(&self, value: &dyn Data) -> Result<(), CliError> {
        match as_sent::both(value) {
            Some((_, sent)) => self.data(&sent),
            None => self.data(value),
        }
    }

    /// The value has no static type, so that the serializers of JSON and YAML are compiled only once.
    fn data(&self, value: &dyn Data) -> Result<(), CliError> {
        let unwritable =
            |error: String| CliError::local(format!("cannot format the response: {error}"), "try `-o json`");
        match self.format {
            Format::JsonLines | Format::JsonPath(_) | Format::Name => {
                return self.line(&json!(value)).map(drop);
            }
            Format::Yaml => {
                if self.begun.swap(true, Ordering::Relaxed) {
                    print(b"---\n")?;
                }
                // Each value stays on one line, where `grep` finds it.
                let options = serde_saphyr::ser_options! { prefer_block_scalars: false };
                let yaml = serde_saphyr::to_string_with_options(&value, options);
                let yaml = yaml.map_err(|error| unwritable(error.to_string()))?;
                if yaml.lines().all(is_plain) {
                    return print(yaml.as_bytes());
                }
                // A terminal would act on it. JSON is YAML, too, and can say the same by other characters.
            }
            Format::Json | Format::Table | Format::Wide => {}
        }
        let json = serde_json::to_string_pretty(value).map_err(|error| unwritable(error.to_string()))?;
        print_json(&json)
    }

    /// One of many values that follow each other, for programs that read line by line; whether anybody still reads.
    pub fn line(&self, value: &Value) -> Result<bool, CliError> {
        match &self.format {
            Format::JsonPath(template) if io::stdout().is_terminal() => {
                print_on(escaped_text(&template.fill(value)).as_bytes())
            }
            Format::JsonPath(template) => print_on(template.fill(value).as_bytes()),
            Format::Name => match value.get("name").or_else(|| value.get("id")) {
                Some(name) => print_on(format!("{}\n", escaped(&bare(name))).as_bytes()),
                None => Ok(true),
            },
            _ => print_json_on(&value.to_string()),
        }
    }

    /// Prints an object whose member `name` is `raw`. In JSON output its numbers keep all their digits, which a [`Value`] would round.
    /// Returns `None` for the other formats.
    pub fn exact(
        &self,
        object: &Value,
        name: &str,
        raw: &RawValue,
        one_line: bool,
    ) -> Option<Result<bool, CliError>> {
        if !matches!(self.format, Format::Json | Format::JsonLines) || object.get(name).is_none() {
            return None;
        }
        let mut members = BTreeMap::new();
        for (key, value) in object.as_object()? {
            members.insert(key.as_str(), to_raw_value(value).ok()?);
        }
        members.insert(name, raw.to_owned());
        let json = match self.format {
            Format::Json if !one_line => serde_json::to_string_pretty(&members),
            _ => serde_json::to_string(&members),
        };
        Some(print_json_on(&json.ok()?))
    }

    /// Objects as a table or by their names, or `whole` as data.
    pub fn rows<R: Row>(&self, rows: &[R], whole: &dyn Data) -> Result<(), CliError> {
        self.rows_by_index(R::head, rows.len(), &|at, wide| rows[at].cells(wide), whole)
    }

    fn rows_by_index(
        &self,
        head: Head,
        count: usize,
        cells: &dyn Fn(usize, bool) -> Vec<String>,
        whole: &dyn Data,
    ) -> Result<(), CliError> {
        let rows = (0..count).map(|at| cells(at, self.wide()));
        if self.is_names() {
            let names: Vec<_> = rows.map(|row| format!("{}\n", escaped(&name_of(row)))).collect();
            print(names.concat().as_bytes())
        } else if !self.is_table() {
            self.value(whole)
        } else {
            self.table(&head(self.wide()), rows.collect(), as_sent::both(whole))
        }
    }

    fn table(
        &self,
        head: &[&str],
        mut rows: Vec<Vec<String>>,
        answer: Option<(Value, Value)>,
    ) -> Result<(), CliError> {
        if let Some((typed, sent)) = answer {
            as_sent::correct_table(head, &mut rows, &typed, &sent);
        }
        let text = if self.headers {
            table(head, rows)
        } else {
            aligned(rows)
        };
        print(text.as_bytes())
    }

    /// A list.
    pub fn list<R: Row + Serialize>(&self, list: &List<R>) -> Result<(), CliError> {
        self.objects(R::head, &objects(list))
    }

    /// A list whose objects have these columns.
    pub(crate) fn objects(&self, head: Head, list: &List<&dyn Object>) -> Result<(), CliError> {
        if matches!(self.format, Format::JsonLines) {
            return list.items.iter().try_for_each(|item| self.value(*item));
        }
        self.rows_by_index(head, list.items.len(), &|at, wide| list.items[at].row(wide), list)?;
        if self.is_table() && list.next.is_some() {
            eprintln!("more results exist; omit --limit to see them all");
        }
        Ok(())
    }

    /// One object.
    pub fn one<R: Row + Serialize>(&self, object: &R) -> Result<(), CliError> {
        self.rows(std::slice::from_ref(object), object)
    }

    /// Prints `sentence` if the output format is a table, and otherwise `value` in the selected format.
    pub fn print_result(&self, sentence: &str, value: &dyn Data) -> Result<(), CliError> {
        if self.is_table() {
            print_lines(&format!("{sentence}\n"))
        } else {
            self.value(value)
        }
    }

    /// A new object.
    pub fn created(&self, kind: &str, created: &Created) -> Result<(), CliError> {
        self.print_result(
            &format!("{kind} {} was created with id {}", created.name, created.id),
            created,
        )
    }

    /// A change.
    pub fn changed(&self, sentence: &str, changed: &Changed) -> Result<(), CliError> {
        self.print_result(&format!("{sentence} (revision {})", changed.revision), changed)
    }

    /// A new token; for people, its text alone on standard output, so that it can go into a file.
    pub fn new_token(&self, token: &NewToken) -> Result<(), CliError> {
        if self.is_table() {
            eprintln!("{} is shown only once; store it in a safe place", token.id);
        }
        if self.is_names() {
            // It would be lost otherwise.
            return print_lines(&format!("{}\n", token.token));
        }
        self.print_result(&token.token, token)
    }
}

/// All pages of a list, or one page when a limit is given.
pub async fn all_pages<R>(
    mut page: Page,
    fetch: impl AsyncFn(&Page) -> Result<List<R>, ClientError>,
) -> Result<List<R>, ClientError> {
    let limited = page.limit.is_some();
    page.limit = page.limit.or(Some(1000));
    let mut whole = fetch(&page).await?;
    while !limited && whole.next.is_some() {
        page.after = whole.next.take();
        let more = fetch(&page).await?;
        whole.items.extend(more.items);
        whole.next = more.next;
        whole.revision = more.revision;
    }
    Ok(whole)
}

/// A name as the API writes it, such as `at_least_once`.
pub fn word<T: Serialize>(value: &T) -> String {
    match serde_json::to_value(value) {
        Ok(serde_json::Value::String(text)) => text,
        other => other.map(|value| value.to_string()).unwrap_or_default(),
    }
}

/// What is absent, as a dash.
pub fn or_dash<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Bytes for people.
pub fn bytes(count: u64) -> String {
    crate::model::text::byte_size(count)
}

fn span(seconds: u64) -> String {
    match seconds {
        0..=119 => format!("{seconds}s"),
        120..=7199 => format!("{}m", seconds / 60),
        7200..=172_799 => format!("{}h", seconds / 3600),
        _ => format!("{}d", seconds / 86_400),
    }
}

fn now() -> Timestamp {
    SystemTime::now().into()
}

/// How long ago a moment was.
pub fn age(then: Timestamp) -> String {
    span(now().since(then).as_secs())
}

/// Formats a time as RFC 3339, in UTC and with milliseconds.
pub fn moment(at: Timestamp) -> String {
    let time = i64::try_from(at.0)
        .ok()
        .and_then(|millis| jiff::Timestamp::from_millisecond(millis).ok());
    or_dash(time.map(|time| format!("{time:.3}")))
}

/// The moment so long ago.
pub fn ago(span: Duration) -> Timestamp {
    now().before(span)
}

/// When something ends.
pub fn end(end: Option<Timestamp>) -> String {
    match end {
        None => "never".to_owned(),
        Some(end) if end <= now() => "expired".to_owned(),
        Some(end) => format!("in {}", span(end.since(now()).as_secs())),
    }
}

#[cfg(test)]
mod tests;
