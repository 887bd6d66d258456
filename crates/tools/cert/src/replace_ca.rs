//! `add-ca` and `remove-old-ca`: the steps before and after the renewal that replaces a CA.
//!
//! *Invariants.* Every `ca.crt` in the directory has the CA of every certificate in the directory.

use std::fs;
use std::io::{self, ErrorKind};

use cli::command::{Args, Call, Command};
use cli::failure::{Outcome, fail};
use cli::output::print_line;

use crate::authority::Authority;
use crate::directory::{CA_CERTIFICATE, CA_KEY, Directory, MEMBER, USER, failed, write};
use crate::{CA_DAYS, validity};

const OLD_KEY: &str = "old-ca.key";

const DISTRIBUTE: &str = "Copy ca.crt to every member and user. Restart etcd members, and clients \
                          that read it only once.";

pub(crate) static ADD_CA: Command = Command {
    name: "add-ca",
    short: "Begin to replace the CA: create a new one, and trust both",
    long: "\
Begin to replace the CA: create a new one, and add it to every ca.crt.

The new CA signs from now on, and ca.key becomes old-ca.key. This also works if the old key is
lost. To avoid downtime, copy the files to all members and users after each of the three steps.",
    example: "{tool} add-ca\n{tool} renew\n{tool} remove-old-ca",
    args: Args::Exactly(0),
    flags: &[CA_DAYS],
    run: Some(|call| Box::pin(async { add(call) })),
    ..Command::EMPTY
};

pub(crate) static REMOVE_OLD_CA: Command = Command {
    name: "remove-old-ca",
    short: "Finish replacing the CA: trust only the new one",
    long: "\
Finish replacing the CA: leave only the new one in every ca.crt, and delete old-ca.key.

The command refuses while a certificate in the directory is from another CA. It cannot check that
the renewed certificates have reached the members and users.",
    example: "{tool} remove-old-ca",
    args: Args::Exactly(0),
    run: Some(|call| Box::pin(async { remove_old(call) })),
    ..Command::EMPTY
};

fn add(call: &Call) -> Outcome {
    let authority = Authority::generate(validity(call, &CA_DAYS)?)?;
    let directory = Directory::open(call)?;
    let [key, old_key] = [CA_KEY, OLD_KEY].map(|name| directory.path.join(name));
    let renew = directory.command("renew");
    if key.exists() && old_key.exists() {
        return Err(fail(format!(
            "the CA is already being replaced; finish with \"{renew}\" and \"{}\", or move {} away",
            directory.command("remove-old-ca"),
            old_key.display()
        )));
    }
    let old: String = directory.trusted()?.into_iter().map(|it| it.pem).collect();
    // The key comes last, so that the new CA signs nothing before all files trust it.
    trust(&directory, &format!("{old}{}", authority.certificate.pem))?;
    unless_absent(fs::rename(&key, &old_key)).map_err(|error| failed("rename", &key, &error))?;
    write(&key, &authority.key.serialize_pem())?;
    let subject = &authority.certificate.subject;
    print_line(format!("Added {subject}.\n{DISTRIBUTE}\nOnly then run \"{renew}\"."))
}

fn remove_old(call: &Call) -> Outcome {
    let directory = Directory::open(call)?;
    let current = directory.authority()?.certificate;
    for holder in directory.holders(&[MEMBER, USER])? {
        if holder.certificate()?.issuer != current.subject {
            return Err(fail(format!(
                "{} still needs the old CA; first run \"{}\", and copy the files",
                holder.path.display(),
                directory.command("renew")
            )));
        }
    }
    let old = directory.trusted()?.into_iter().filter(|it| it.pem != current.pem);
    let old = Vec::from_iter(old.map(|it| it.subject));
    trust(&directory, &current.pem)?;
    let key = directory.path.join(OLD_KEY);
    unless_absent(fs::remove_file(&key)).map_err(|error| failed("delete", &key, &error))?;
    if old.is_empty() {
        return print_line("There is no old CA.");
    }
    print_line(format!("Removed {}.\n{DISTRIBUTE}", old.join(" and ")))
}

/// Writes `bundle` to every `ca.crt`.
fn trust(directory: &Directory, bundle: &str) -> Outcome {
    for holder in directory.holders(&[MEMBER, USER])? {
        write(&holder.path.join(CA_CERTIFICATE), bundle)?;
    }
    write(&directory.path.join(CA_CERTIFICATE), bundle)
}

fn unless_absent(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
