//! `init`, `add-member` and `add-user`: the commands that create files and replace none.

use std::time::Duration;

use cli::command::{Args, Call, Command};
use cli::failure::{Outcome, bad_args, fail};
use cli::flag::Flag;
use cli::output::{print_line, report};

use crate::authority::{Authority, Identity, MEMBER_NAME, new_key};
use crate::configuration::{self, Cluster, DATA_DIR, INSTALL_DIR, absolute};
use crate::directory::{
    CA_CERTIFICATE, CA_KEY, Directory, Holder, MEMBER, USER, check_name, write,
};
use crate::member::Member;
use crate::running::{self, ENDPOINTS, OFFLINE};
use crate::{CA_DAYS, DAYS, arguments, shell_word, validity};

const NO_COMMON_NAME: Flag =
    Flag::bool("no-common-name", "Identify no user, as a gRPC proxy and etcd's JSON API require");

const CA_FROM: Flag =
    Flag::text("ca-from", "", "Copy the CA of this directory, instead of creating one");

const REPLICA: Flag = Flag::bool("replica", "Make the member a replica, which does not vote");

pub(crate) static INIT: Command = Command {
    name: "init",
    usage: "NAME=HOST...",
    short: "Create a CA, the files of each member, and a certificate for root",
    long: "\
Create a CA, a certificate and a configuration file for each member, and a certificate for root.

A member is NAME=HOST[:PORT[:PEER_PORT]][,HOST...]. PORT is the client port, by default 2379, and
the peer port is by default the next one. Further hosts, such as a load balancer, go only into the
certificate. A member that is given by a host name listens on all addresses of its machine.

Without --install-dir, the members use their files where this command creates them. The files
set auto-join, so the cluster forms once all members run, and a member without data joins it again.

With --ca-from, the certificates that this CA has signed stay valid for the new members, as a
restore at a new site needs. That directory is only read; name a new one with --dir.",
    example: "\
# Three machines
{tool} init m1=10.0.0.1 m2=10.0.0.2 m3=10.0.0.3 \\
  --install-dir /etc/quorate --data-dir /var/lib/etcd
# Three members on this machine
{tool} init m1=127.0.0.1:12379 m2=127.0.0.1:22379 m3=127.0.0.1:32379",
    flags: &[DAYS, CA_DAYS, CA_FROM, INSTALL_DIR, DATA_DIR],
    run: Some(|call| Box::pin(async { init(call) })),
    ..Command::EMPTY
};

pub(crate) static ADD_MEMBER: Command = Command {
    name: "add-member",
    usage: "NAME=HOST",
    short: "Create the files of a member that joins the cluster",
    long: "\
Create the certificate and the configuration file of a member that joins the cluster.

Write the member as for init. --install-dir and --data-dir default to those of the other members.
Settings that all the voters' files share are copied, and a warning names the rest.

The command asks for the member list at ETCDCTL_ENDPOINTS and at the addresses in the members'
files, and fails if a list contradicts those files. If no member answers, it relies on the files,
and says so.",
    example: "\
{tool} add-member m4=10.0.0.4,etcd.example.com
{tool} add-member r1=10.0.1.1 --replica",
    args: Args::Exactly(1),
    flags: &[DAYS, INSTALL_DIR, DATA_DIR, REPLICA, ENDPOINTS, OFFLINE],
    run: Some(|call| Box::pin(add_member(call))),
    ..Command::EMPTY
};

pub(crate) static ADD_USER: Command = Command {
    name: "add-user",
    usage: "NAME",
    short: "Create a certificate that identifies a user",
    example: "{tool} add-user ann --days 90\n{tool} add-user proxy --no-common-name",
    args: Args::Exactly(1),
    flags: &[DAYS, NO_COMMON_NAME],
    run: Some(|call| Box::pin(async { add_user(call) })),
    ..Command::EMPTY
};

fn init(call: &Call) -> Outcome {
    let members: Vec<_> =
        arguments(call).iter().map(|word| Member::parse(word)).collect::<Outcome<_>>()?;
    if members.is_empty() {
        return Err(bad_args("no member is named; add arguments such as m1=10.0.0.1"));
    }
    let mut cluster = Cluster::read(call, &[])?;
    members.iter().try_for_each(|member| cluster.add(member))?;
    let validity = validity(call, &DAYS)?;
    let (authority, trusted) = authority(call, validity)?;
    let directory = Directory::create(call)?;
    let key = directory.path.join(CA_KEY);
    write(&key, &authority.key.serialize_pem())?;
    write(&directory.path.join(CA_CERTIFICATE), &trusted)?;
    let issuer = Issuer { directory, authority, validity };
    // Print only at the end, so that a closed pipe cannot leave the directory incomplete.
    let made = if call.values.changed(CA_FROM.name) { "Copied the" } else { "Created a" };
    let mut text = format!("{made} CA. Keep {} secret, and off the members.\n", key.display());
    for member in &members {
        let holder = issuer.directory.new_holder(MEMBER, &member.name)?;
        text += &format!("\n{}", issuer.member(&cluster, member, &holder)?);
    }
    let (_, variables) = issuer.user("root", &Identity::of_user("root"))?;
    let endpoints = Vec::from_iter(members.iter().map(|it| it.url(it.client_port))).join(",");
    if call.values.changed(CA_FROM.name) {
        text += "\n\nTo restore data, add \"restore-from: SOURCE\" to each member's file before \
                 its first start. Users and roles then come from that source.";
    }
    print_line(format!(
        "{text}\n\nWhen all members run, connect as root, and turn authentication on:\n  \
         export ETCDCTL_ENDPOINTS={} \\\n    {variables}\n  \
         quorate ctl user add root --no-password\n  \
         quorate ctl auth enable\n{}",
        shell_word(endpoints),
        permission_to_join()
    ))
}

/// The CA that signs the certificates of `init`, and the text of all CAs to trust.
fn authority(call: &Call, validity: Duration) -> Outcome<(Authority, String)> {
    if call.values.changed(CA_FROM.name) {
        if call.values.changed(CA_DAYS.name) {
            return Err(bad_args("a CA from --ca-from keeps its validity; omit --ca-days"));
        }
        let source = Directory::lock(call.values.text(CA_FROM.name).as_ref())?;
        let trusted = source.trusted()?.into_iter().map(|it| it.pem).collect();
        return Ok((source.authority_for(validity)?, trusted));
    }
    let ca_validity = crate::validity(call, &CA_DAYS)?;
    if validity > ca_validity && call.values.changed(DAYS.name) {
        return Err(bad_args("a certificate cannot outlive its CA; raise --ca-days to --days"));
    }
    let authority = Authority::generate(ca_validity)?;
    let trusted = authority.certificate.pem.clone();
    Ok((authority, trusted))
}

/// The step without which `auto-join` waits once authentication is on.
fn permission_to_join() -> String {
    format!(
        "With authentication, allow members to join. Skip this if you have done it before, or if a \
         member runs etcd:\n  \
         quorate ctl user add {MEMBER_NAME} --no-password\n  \
         quorate ctl user grant-role {MEMBER_NAME} root"
    )
}

/// Checks the files against the running cluster, and adds the members that have none. Returns a
/// statement of what was checked.
async fn check_members(
    call: &Call,
    directory: &Directory,
    cluster: &mut Cluster,
    new: &Member,
) -> Outcome<String> {
    let asked = running::ask(call, directory, &cluster.client_urls).await?;
    asked.iter().flatten().try_for_each(|answer| cluster.compare(answer))?;
    // The new member's settings come from the voters' files, so a list cannot replace these.
    if cluster.voters().is_empty() {
        return Err(fail(
            "no voter has a directory here, so the new member could not find its cluster; bring \
             the voters' directories back, or remove \"replica: true\" from the files of promoted \
             replicas",
        ));
    }
    let remedy = "delete the new directory, correct the other members' directories, and repeat \
                  this command";
    let answers = match asked {
        Ok(answers) => answers,
        Err(reason) => {
            return Ok(format!(
                "Not checked against the running cluster: {reason}.\n\
                 If \"quorate ctl member list\" shows other voters, {remedy}."
            ));
        }
    };
    let mut text = format!("Checked against the member list of {}.", answers[0].endpoint);
    let unlisted = cluster.unlisted(&answers).join(", ");
    if !unlisted.is_empty() {
        text += &format!(
            "\nThat list lacks {unlisted}. Unless each of them has yet to join, {remedy}."
        );
    }
    answers.iter().for_each(|answer| cluster.complete(answer, new));
    Ok(text)
}

async fn add_member(call: &Call) -> Outcome {
    let member = Member::parse(&arguments(call)[0])?;
    let issuer = Issuer::open(call)?;
    let holder = issuer.directory.new_holder(MEMBER, &member.name)?;
    let mut cluster = Cluster::read(call, &issuer.directory.holders(&[MEMBER])?)?;
    let checked = check_members(call, &issuer.directory, &mut cluster, &member).await?;
    let voters = cluster.voters().join(", ");
    let is_replica = call.values.bool(REPLICA.name);
    if is_replica {
        cluster.admit_replica()?;
    }
    cluster.add(&member)?;
    let start = issuer.member(&cluster, &member, &holder)?;
    let admission = if cluster.settings.joins_by_itself() {
        permission_to_join()
    } else {
        let (name, url) = (&member.name, shell_word(member.url(member.peer_port)));
        let role = if is_replica { " --learner" } else { "" };
        format!(
            "Announce the member to the cluster:\n  \
             quorate ctl member add {name}{role} --peer-urls {url}"
        )
    };
    let mut text = format!(
        "Created {} for the cluster of the voters {voters}.\n{checked}\n{admission}\n{start}",
        holder.path.display()
    );
    if !is_replica {
        text += &format!(
            "\nThen set this in every voter's file. No restart is needed.\n  \
             initial-cluster: \"{}\"",
            cluster.list(false)
        );
    }
    print_line(text)
}

fn add_user(call: &Call) -> Outcome {
    let name = &arguments(call)[0];
    check_name(name)?;
    if name == MEMBER_NAME {
        return Err(bad_args(format!("{name} identifies the members; choose another name")));
    }
    let issuer = Issuer::open(call)?;
    if call.values.bool(NO_COMMON_NAME.name) {
        // RFC 5280 does not allow an empty subject here.
        let identity = Identity { unit: Some(name.clone()), ..Identity::default() };
        let (holder, _) = issuer.user(name, &identity)?;
        return print_line(format!(
            "Created {}. The certificate names no user, so clients log in with a password.",
            holder.path.display()
        ));
    }
    let (holder, variables) = issuer.user(name, &Identity::of_user(name))?;
    print_line(format!(
        "Created {}. As root, add the user and grant it a role:\n  \
         quorate ctl user add {name} --no-password\n  \
         quorate ctl user grant-role {name} ROLE\n\
         To connect as {name}:\n  export {variables}",
        holder.path.display()
    ))
}

/// Creates the directories of members and users.
struct Issuer {
    directory: Directory,
    authority: Authority,
    validity: Duration,
}

impl Issuer {
    fn open(call: &Call) -> Outcome<Self> {
        let (validity, directory) = (validity(call, &DAYS)?, Directory::open(call)?);
        Ok(Self { authority: directory.authority_for(validity)?, directory, validity })
    }

    /// Creates a member's files, and returns the instructions for its start.
    fn member(&self, cluster: &Cluster, member: &Member, holder: &Holder) -> Outcome<String> {
        let mut files = self.files(holder, &member.identity())?;
        let (text, skipped) = cluster.render(member, holder)?;
        files.push((configuration::FILE, text));
        self.directory.add(holder, &files)?;
        if !skipped.is_empty() {
            report(format!(
                "Warning: these settings are secret or specific to a member, and were not copied: \
                 {}; add those that {} needs",
                skipped.join(", "),
                holder.path.join(configuration::FILE).display()
            ));
        }
        let (installed, name) = (cluster.installed(holder)?, &member.name);
        let step = if installed == absolute(&holder.path)? {
            format!("Start {name}")
        } else {
            let (from, to) = (holder.path.display(), installed.display());
            format!("Copy {from}/* to {to} on {name}, and start it there")
        };
        let file = shell_word(installed.join(configuration::FILE).display());
        Ok(format!("{step}:\n  quorate --config-file {file}"))
    }

    /// Creates a user's files. Also returns the variables with which `ctl` uses them.
    fn user(&self, name: &str, identity: &Identity) -> Outcome<(Holder, String)> {
        let holder = self.directory.new_holder(USER, name)?;
        self.directory.add(&holder, &self.files(&holder, identity)?)?;
        let path = absolute(&holder.path)?;
        let variables = [("CACERT", CA_CERTIFICATE), ("CERT", USER.certificate), ("KEY", USER.key)]
            .map(|(name, file)| {
                format!("ETCDCTL_{name}={}", shell_word(path.join(file).display()))
            });
        Ok((holder, variables.join(" \\\n    ")))
    }

    fn files(&self, holder: &Holder, identity: &Identity) -> Outcome<Vec<(&'static str, String)>> {
        let key = new_key()?;
        Ok(vec![
            (CA_CERTIFICATE, self.directory.trusted()?.into_iter().map(|it| it.pem).collect()),
            (holder.kind.certificate, self.authority.sign(identity, &key, self.validity)?),
            (holder.kind.key, key.serialize_pem()),
        ])
    }
}
