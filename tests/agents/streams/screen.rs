//! The screen mode of `exec`, as a browser uses it, with real commands in a container.

use futures::{SinkExt, StreamExt};
use serde_json::{Value, json};
use tokio::time::timeout;
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{Message, handshake::client::generate_key, protocol::Role},
};

use crate::{
    stage::{IDLE, Stage},
    support::PATIENCE,
};

/// A client that paints the frames as `docs/reference/api.md` describes.
struct Screen {
    socket: WebSocketStream<reqwest::Upgraded>,
    rows: Vec<String>,
    scrollback: Vec<String>,
    skipped: u64,
    frame: Value,
}

fn text(runs: &Value) -> String {
    let runs = runs.as_array().unwrap().iter();
    runs.map(|run| run["text"].as_str().unwrap()).collect()
}

impl Screen {
    async fn open(stage: &Stage, target: &str, start: Value) -> Self {
        let read = |name: &str| std::fs::read_to_string(stage.cluster.bundle().join(name)).unwrap();
        let ca = reqwest::Certificate::from_pem(read("ca.pem").as_bytes()).unwrap();
        let http = reqwest::Client::builder().add_root_certificate(ca).no_proxy();
        let url = format!(
            "https://127.0.0.1:{}/api/v1/{target}/exec",
            stage.cluster.api_port(1)
        );
        let request = (http.build().unwrap().get(url))
            .bearer_auth(read("admin.token").trim())
            .header("connection", "upgrade")
            .header("upgrade", "websocket")
            .header("sec-websocket-version", "13")
            .header("sec-websocket-key", generate_key());
        let upgraded = request.send().await.unwrap().upgrade().await.unwrap();
        let mut screen = Self {
            socket: WebSocketStream::from_raw_socket(upgraded, Role::Client, None).await,
            rows: Vec::new(),
            scrollback: Vec::new(),
            skipped: 0,
            frame: Value::Null,
        };
        screen.send(json!({"start": start})).await;
        screen
    }

    async fn run(stage: &Stage, target: &str, script: &str, [rows, columns]: [u16; 2]) -> Self {
        let terminal = json!({"rows": rows, "columns": columns});
        let start = json!({"command": ["sh", "-c", script], "terminal": terminal, "screen": true});
        Self::open(stage, target, start).await
    }

    async fn send(&mut self, message: Value) {
        self.socket
            .send(Message::text(message.to_string()))
            .await
            .unwrap();
    }

    async fn press(&mut self, keys: &'static str) {
        self.socket.send(Message::binary(keys.as_bytes())).await.unwrap();
    }

    /// Paints the next frame, or returns the last message.
    async fn next(&mut self) -> Option<Value> {
        let mut message: Value = match self.socket.next().await.unwrap().unwrap() {
            Message::Ping(_) => return None,
            Message::Text(text) => serde_json::from_str(&text).unwrap(),
            other => panic!("{other:?}"),
        };
        let Some(frame) = message.get_mut("screen").map(Value::take) else {
            return Some(message);
        };
        self.skipped += frame["skipped"].as_u64().unwrap();
        self.scrollback
            .extend(frame["scrolled"].as_array().unwrap().iter().map(text));
        self.rows
            .resize(frame["rows"].as_u64().unwrap() as usize, String::new());
        for row in frame["changed"].as_array().unwrap() {
            self.rows[row["row"].as_u64().unwrap() as usize] = text(&row["runs"]);
        }
        self.frame = frame;
        None
    }

    async fn until(&mut self, holds: impl Fn(&Self) -> bool) {
        let painted = async {
            while !holds(self) {
                assert_eq!(self.next().await, None, "{:?}", self.rows);
            }
        };
        let outcome = timeout(PATIENCE, painted).await;
        assert!(outcome.is_ok(), "{:?}", self.rows);
    }

    async fn shows(&mut self, line: &str) {
        self.until(|screen| screen.rows.iter().any(|row| row == line))
            .await;
    }

    async fn end(&mut self) -> Value {
        let ended = async {
            loop {
                if let Some(last) = self.next().await {
                    return last;
                }
            }
        };
        timeout(PATIENCE, ended).await.expect("the command ends")
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_screen_shows_output_takes_keys_resizes_and_survives_floods() {
    let stage = Stage::with(&["a"]).await;
    stage.deploy("web", IDLE, json!({})).await;
    stage.running("web").await;

    let script = r"stty size; read x; stty size; printf '\033[?1h\033[31m%s' $x; exit 3";
    let mut screen = Screen::run(&stage, "agents/web", script, [10, 40]).await;
    screen.shows("10 40").await;
    screen
        .send(json!({"resize": {"rows": 9999, "columns": 50}}))
        .await;
    screen.press("日本\r").await;
    assert_eq!(screen.end().await, json!({"exit": 3}));
    assert_eq!(screen.rows[..4], ["10 40", "日本", "150 50", "日本"]);
    assert_eq!(
        screen.frame["cursor"],
        json!({"row": 3, "column": 4, "visible": true})
    );
    assert_eq!(screen.frame["application_cursor_keys"], true);

    let mut screen = Screen::run(&stage, "containers/a", "seq 20000", [3, 20]).await;
    assert_eq!(screen.end().await, json!({"exit": 0}));
    assert_eq!(screen.rows, ["19999", "20000", ""]);
    assert_eq!(screen.scrollback.last().unwrap(), "19998");
    assert_eq!(screen.scrollback.len() as u64 + screen.skipped, 19998);

    // Neither client reads any further, and one command resets the largest screen again and again.
    let resets = r#"yes "$(printf '\033c\033#8x\033[65535b')""#;
    let mut hostile = Screen::run(&stage, "agents/web", resets, [150, 400]).await;
    hostile
        .until(|screen| screen.rows.iter().any(|row| row.contains("EE")))
        .await;
    let mut flood = Screen::run(&stage, "agents/web", "exec yes", [5, 20]).await;
    flood.until(|screen| screen.scrollback.len() > 100).await;
    let mut quiet = Screen::run(&stage, "agents/web", "read x; echo got $x; read x", [5, 20]).await;
    quiet.press("it\r").await;
    quiet.shows("got it").await;
    stage.cluster.patient_client(1).cluster_status().await.unwrap();
    drop(hostile);
    flood.press("\x03").await;
    assert_eq!(flood.end().await, json!({"exit": 130}));
    stage.shows("a", "pidof yes", "").await;

    for (start, words) in [
        (
            json!({"command": ["true"], "screen": true}),
            "requires `terminal`",
        ),
        (json!({"command": ["true"], "screen": "yes"}), "true or false"),
    ] {
        let last = Screen::open(&stage, "agents/web", start).await.end().await;
        assert!(last["error"].as_str().unwrap().contains(words), "{last}");
    }
}
