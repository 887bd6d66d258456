//! `renew`: signs the certificates of members and users again.

use std::time::SystemTime;

use cli::command::{Call, Command};
use cli::failure::{Outcome, bad_args};
use cli::flag::Flag;
use cli::output::{print_line, report};
use rcgen::SubjectPublicKeyInfo;

use crate::authority::{new_key, not_created};
use crate::directory::{Directory, MEMBER, USER, write};
use crate::{DAYS, arguments, validity};

const NEW_KEYS: Flag = Flag::bool("new-keys", "Replace the private keys even under the same CA");

pub(crate) static RENEW: Command = Command {
    name: "renew",
    usage: "[NAME...]",
    short: "Renew the certificates of all members and users, or of the named ones",
    long: "\
Renew the certificates of all members and users, or of the named ones, even after they expired.

Names and hosts stay the same. So do the keys, unless the CA has changed: certificates are public,
so a copy of an old key would work with the new certificate. Members use copied files without a
restart. The old certificates remain valid until they expire or their CA is removed.

With a new key, a member rejects new connections while it has only one of its two new files.",
    example: "{tool} renew\n{tool} renew m1 ann --new-keys",
    flags: &[DAYS, NEW_KEYS],
    run: Some(|call| Box::pin(async { renew(call) })),
    ..Command::EMPTY
};

fn renew(call: &Call) -> Outcome {
    let (names, validity) = (arguments(call), validity(call, &DAYS)?);
    let directory = Directory::open(call)?;
    let mut holders = directory.holders(&[MEMBER, USER])?;
    if let Some(name) = names.iter().find(|name| holders.iter().all(|it| it.name != **name)) {
        let list = directory.command("list");
        return Err(bad_args(format!("no member or user is named {name:?}; see \"{list}\"")));
    }
    holders.retain(|holder| names.is_empty() || names.contains(&holder.name));
    let authority = directory.authority_for(validity)?;
    // Sign everything first, so that one damaged file changes no other.
    let (mut files, mut is_shortened) = (Vec::new(), false);
    for holder in &holders {
        let old = holder.certificate()?;
        is_shortened |= old.not_after > SystemTime::now() + validity;
        let has_new_ca = old.issuer != authority.certificate.subject;
        let certificate = if has_new_ca || call.values.bool(NEW_KEYS.name) {
            let key = new_key()?;
            files.push((holder.path.join(holder.kind.key), key.serialize_pem()));
            authority.sign(&old.identity, &key, validity)?
        } else {
            // The private key is not needed, so the operator may delete it after handing it out.
            let key = SubjectPublicKeyInfo::from_der(&old.public_key).map_err(not_created)?;
            authority.sign(&old.identity, &key, validity)?
        };
        files.push((holder.path.join(holder.kind.certificate), certificate));
    }
    let mut text = String::new();
    for (path, contents) in &files {
        write(path, contents)?;
        text += &format!("Renewed {}\n", path.display());
    }
    if is_shortened && !call.values.changed(DAYS.name) {
        report(format!(
            "Warning: a certificate now expires earlier than before; to get more than {} days, \
             renew with --days",
            DAYS.default
        ));
    }
    text += "Copy these files to their members and users. Members need no restart.";
    if directory.trusted()?.len() > 1 {
        text += &format!("\nWhen all use them, run \"{}\".", directory.command("remove-old-ca"));
    }
    print_line(text)
}
