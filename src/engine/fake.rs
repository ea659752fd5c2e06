//! A fake Docker Engine for tests, which returns scripted responses and records the requests.

use std::sync::{Arc, Mutex};

use data_encoding::BASE64;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    task::JoinSet,
};

use super::Endpoint;

/// What a question begins with, such as `GET /containers/ab12/json`, and its answer, in which `{count}` is the number of
/// questions so far. Where only the head is asked for, it says there what is at a path. A switch of protocols (101) ends at once, as the output of a program that says nothing; a
/// stream of events never does.
pub type Answer = (&'static str, u16, &'static str);

/// What stands in no list of answers.
const OTHERWISE: [Answer; 4] = [
    ("GET /version", 200, r#"{"ApiVersion":"1.47"}"#),
    ("GET /_ping", 200, "OK"),
    ("GET /events", 200, ""),
    ("", 404, r#"{"message":"there is no such thing"}"#),
];

/// An HTTP server on a loopback port that imitates a Docker Engine.
pub struct FakeEngine {
    pub url: String,
    answers: Arc<Mutex<Vec<Answer>>>,
    asked: Arc<Mutex<Vec<String>>>,
    _serving: JoinSet<()>,
}

impl FakeEngine {
    pub async fn new(answers: &[Answer]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("tcp://{}", listener.local_addr().unwrap());
        let answers = Arc::new(Mutex::new([answers, &OTHERWISE].concat()));
        let current = answers.clone();
        let asked = Arc::<Mutex<Vec<String>>>::default();
        let noted = asked.clone();
        let mut serving = JoinSet::new();
        serving.spawn(async move {
            let mut streams = Vec::new();
            while let Ok((stream, _)) = listener.accept().await {
                let mut stream = BufReader::new(stream);
                let Some(question) = question(&mut stream).await else {
                    continue;
                };
                let fits = |answer: &&Answer| question.starts_with(answer.0);
                let (_, status, body) = *current.lock().unwrap().iter().find(fits).unwrap();
                let events = question.starts_with("GET /events");
                let head = question.starts_with("HEAD ");
                let count = {
                    let mut noted = noted.lock().unwrap();
                    noted.push(question);
                    noted.len()
                };
                let mut body = body.replace("{count}", &count.to_string());
                let more = match status {
                    _ if head => {
                        let told = BASE64.encode(std::mem::take(&mut body).as_bytes());
                        format!("connection: close\r\nx-docker-container-path-stat: {told}\r\n")
                    }
                    101 => "connection: upgrade\r\nupgrade: tcp\r\n".to_owned(),
                    200 if events => "connection: close\r\n".to_owned(),
                    _ => format!("connection: close\r\ncontent-length: {}\r\n", body.len()),
                };
                let answer = format!("HTTP/1.1 {status} So\r\n{more}\r\n{body}");
                let _ = stream.write_all(answer.as_bytes()).await;
                if events {
                    streams.push(stream);
                } else {
                    let _ = stream.shutdown().await;
                }
            }
        });
        Self {
            url,
            answers,
            asked,
            _serving: serving,
        }
    }

    /// Adds a response, which takes precedence over the others.
    pub fn respond(&self, answer: Answer) {
        self.answers.lock().unwrap().insert(0, answer);
    }

    pub fn endpoint(&self) -> Endpoint {
        Endpoint::new(self.url.parse().unwrap(), "/nowhere".into())
    }

    /// Methods and paths, without the API's version.
    pub fn asked(&self) -> Vec<String> {
        self.asked.lock().unwrap().clone()
    }
}

/// Reads a request whole.
async fn question(stream: &mut BufReader<TcpStream>) -> Option<String> {
    let first = line(stream).await?;
    let (mut length, mut chunked) = (0, false);
    loop {
        let header = line(stream).await?.to_ascii_lowercase();
        if header.is_empty() {
            break;
        }
        if let Some(told) = header.strip_prefix("content-length:") {
            length = told.trim().parse().ok()?;
        }
        chunked |= header.starts_with("transfer-encoding:");
    }
    skip(stream, length).await?;
    while chunked {
        let length = usize::from_str_radix(&line(stream).await?, 16).ok()?;
        skip(stream, length).await?;
        line(stream).await?;
        chunked = length > 0;
    }
    let mut words = first.split_whitespace();
    let (method, target) = (words.next()?, words.next()?);
    let version = target.strip_prefix("/v1.").and_then(|rest| rest.find('/'));
    let path = version.map_or(target, |digits| &target["/v1.".len() + digits..]);
    Some(format!("{method} {path}"))
}

async fn line(stream: &mut BufReader<TcpStream>) -> Option<String> {
    let mut line = String::new();
    let read = stream.read_line(&mut line).await.ok()?;
    (read > 0).then(|| line.trim().to_owned())
}

async fn skip(stream: &mut BufReader<TcpStream>, length: usize) -> Option<()> {
    let mut content = vec![0; length];
    stream.read_exact(&mut content).await.ok()?;
    Some(())
}
