//! The local API of an agent, called by the test in the agent's place.

use serde_json::Value;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::stage::Stage;

/// The local API of an agent, which is on this machine's loopback.
#[derive(Clone)]
pub struct LocalApi {
    pub address: String,
    pub token: String,
}

impl LocalApi {
    pub async fn of(stage: &Stage, name: &str) -> Self {
        let told = stage
            .ok(&format!(
                "agent exec {name} -- echo -n ${{QUORATE_API_URL#http://}} $QUORATE_API_TOKEN"
            ))
            .await;
        let (address, token) = told.split_once(' ').unwrap();
        Self {
            address: address.into(),
            token: token.into(),
        }
    }

    /// The status and the body of the answer.
    pub async fn call(&self, request: &str, headers: &str, body: &[u8]) -> (u16, String) {
        let mut stream = TcpStream::connect(&self.address).await.unwrap();
        let length = match headers.contains("Content-Length") {
            true => String::new(),
            false => format!("Content-Length: {}\r\n", body.len()),
        };
        let head = format!(
            "{request} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nAuthorization: Bearer {}\r\n{length}{headers}\r\n",
            self.token
        );
        stream.write_all(&[head.as_bytes(), body].concat()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        (
            answer[9..12].parse().unwrap(),
            answer.split_once("\r\n\r\n").unwrap().1.into(),
        )
    }

    /// The status and the JSON of the answer to a call of the hub.
    pub async fn hub(&self, verb: &str, body: Value) -> (u16, Value) {
        let (request, json) = (
            format!("POST /v1/hub/{verb}"),
            "Content-Type: application/json\r\n",
        );
        let (status, answer) = self.call(&request, json, body.to_string().as_bytes()).await;
        (status, serde_json::from_str(&answer).expect(&answer))
    }

    /// The answer to a call of the hub that works.
    pub async fn ok(&self, verb: &str, body: Value) -> Value {
        let (status, answer) = self.hub(verb, body).await;
        assert_eq!(status, 200, "{verb}: {answer}");
        answer
    }
}
