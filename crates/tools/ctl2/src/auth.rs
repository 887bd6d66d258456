//! `auth`: enables and disables authentication.

use cli::failure::Outcome;
use cli::output::print;

use super::command::{Call, Command};
use super::error::plain;
use super::rights;

pub(super) static AUTH: Command = Command::group(
    "auth",
    "Turn authentication on or off",
    &[
        &Command::new(
            "enable",
            "Check permissions from now on; the user root must exist",
            "",
            |call| Box::pin(switch(call, true)),
        ),
        &Command::new("disable", "Allow every request without a login", "", |call| {
            Box::pin(switch(call, false))
        }),
    ],
);

async fn switch(call: &Call, is_on: bool) -> Outcome {
    let mut client = rights::connect(call).await?;
    rights::switch(&mut client, is_on).await.map_err(plain)?;
    print(if is_on { b"Authentication Enabled\n" } else { b"Authentication Disabled\n" })
}
