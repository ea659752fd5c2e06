//! The first frames between managers, and what carries questions: read as they were written, for ever.

use bytes::Bytes;

use super::{
    hello::{Hello, Welcome},
    request::{RequestFrame, ResponseFrame},
    *,
};
use crate::model::golden::stays;

#[test]
fn frames_between_managers_stay_as_they_were_written() {
    stays(
        "peers/golden/hello.txt",
        [("hello", Hello::sample(ConnectionKind::FORWARD))],
    );
    let welcomes = [
        Welcome::Open {
            incarnation: 300,
            version: 1,
        },
        Welcome::Refused { reason: "why".into() },
    ];
    stays(
        "peers/golden/welcome.txt",
        ["open", "refused"].into_iter().zip(welcomes),
    );
    let asked = RequestFrame {
        number: 300,
        id: QuestionId(14),
        body: Bytes::from_static(&[1, 2]),
        sent: 400,
        limit: 2_000,
    };
    stays("peers/golden/asked.txt", [("asked", asked)]);
    let answers = [
        ResponseFrame::Done(Bytes::from_static(&[3])),
        ResponseFrame::Refused("why".into()),
        ResponseFrame::Lost("why".into()),
    ];
    let names = ["done", "refused", "lost"];
    stays("peers/golden/answered.txt", names.into_iter().zip(answers));
    stays("peers/golden/look.txt", [("look", Versions::between(1, 2))]);
}
