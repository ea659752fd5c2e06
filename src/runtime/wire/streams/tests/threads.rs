//! Streams that send from another runtime than that of their connection.

use std::{sync::mpsc, thread};

use tokio::runtime::{Builder, Runtime};

use super::*;

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

#[test]
fn a_stream_sends_while_the_runtime_of_its_connection_does_not_run() {
    let (halted, running) = (runtime(), runtime());
    let (near, far) = duplex(4096);
    let near = halted.block_on(async { Mux::new(near, Role::Dialled, Limits::default()) });
    let far = halted.block_on(async {
        let _entered = running.enter();
        Mux::new(far, Role::Called, Limits::default())
    });
    let (done, is_done) = tokio::sync::oneshot::channel::<()>();
    let (mut one, mut other) = thread::scope(|scope| {
        scope.spawn(|| running.block_on(is_done));
        let _done = done;
        halted.block_on(stream(&near, &far))
    });
    running.block_on(async {
        one.send_from_own_thread();
        for message in 1..=3 {
            one.write_u8(message).await.unwrap();
            assert_eq!(within(other.read_u8()).await.unwrap(), message);
        }
    });
}

#[tokio::test]
async fn a_busy_runtime_delays_no_other_stream() {
    let (near, far) = pair(4096, Limits::default());
    let (mut stuck, _unread) = stream(&near, &far).await;
    let (mut one, mut other) = stream(&near, &far).await;
    let (written, has_written) = tokio::sync::oneshot::channel();
    let (release, released) = mpsc::channel::<()>();
    let busy = thread::spawn(move || {
        runtime().block_on(async {
            stuck.send_from_own_thread();
            stuck.write_u8(1).await.unwrap();
            written.send(()).unwrap();
            // The task that would send cannot run meanwhile.
            let _ = released.recv();
        });
    });
    has_written.await.unwrap();
    one.write_u8(2).await.unwrap();
    assert_eq!(within(other.read_u8()).await.unwrap(), 2);
    drop(release);
    busy.join().unwrap();
}

#[tokio::test]
async fn bytes_stay_in_order_when_two_threads_fill_a_narrow_connection() {
    let (near, far) = pair(1000, Limits::default());
    let send = async |mut stream: Stream, seed| {
        for part in bytes(seed, 1 << 20).chunks(700) {
            stream.write_all(part).await.unwrap();
            tokio::task::yield_now().await;
        }
        stream.shutdown().await.unwrap();
    };
    let receive = async |mut stream: Stream, seed| {
        let mut received = Vec::new();
        stream.read_to_end(&mut received).await.unwrap();
        assert!(received == bytes(seed, 1 << 20));
    };
    let ((mut own, own_end), (plain, plain_end)) = (stream(&near, &far).await, stream(&near, &far).await);
    own.send_from_own_thread();
    let sender = thread::spawn(move || runtime().block_on(send(own, 1)));
    within(async { tokio::join!(send(plain, 2), receive(own_end, 1), receive(plain_end, 2)) }).await;
    sender.join().unwrap();
}

#[tokio::test]
async fn a_stream_does_not_keep_the_socket_of_a_closed_connection() {
    let (near, mut far) = duplex(4096);
    let mux = Mux::new(near, Role::Dialled, Limits::default());
    let mut settings = bytes::BytesMut::new();
    frame::Head::new(frame::FrameKind::Settings, 1, 1).put(&mut settings);
    far.write_all(&settings).await.unwrap();
    let _stream = mux.open("x").await.unwrap();
    mux.close("done");
    within(mux.closed()).await;
    assert_eq!(far.write_u8(0).await.unwrap_err().kind(), ErrorKind::BrokenPipe);
}
