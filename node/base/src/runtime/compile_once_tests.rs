//! Tests of the attribute `#[compile_once]`.
//!
//! They are not in its own crate, because the test dependencies of a macro change the features of all build dependencies.
//! The simulator and the other tests would then no longer share one build of the third-party crates.

use futures_util::FutureExt;
use grapevine_macros::compile_once;

struct Text(String);

impl Text {
    #[compile_once(Self)]
    async fn new(mut text: String) -> Self {
        text.push('a');
        Text(text)
    }

    #[compile_once]
    async fn append(&mut self, more: &[&str], change: &(dyn Fn(&str) -> String + Sync)) {
        self.0 += &change(&more.concat());
    }
}

#[compile_once]
async fn with_large_state(at: usize) -> u8 {
    let state = [7; 4096];
    std::future::ready(()).await;
    state[at]
}

#[test]
fn receivers_and_borrowed_arguments_reach_the_body() {
    let mut text = Text::new("-".into()).now_or_never().unwrap();
    text.append(&["b", "c"], &str::to_uppercase).now_or_never().unwrap();

    assert_eq!(text.0, "-aBC");
}

#[test]
fn the_future_of_the_caller_does_not_contain_the_body() {
    let future = with_large_state(3);

    assert!(size_of_val(&future) < 64);
    assert_eq!(future.now_or_never(), Some(7));
}
