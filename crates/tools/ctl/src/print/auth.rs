//! Prints the responses about users, roles and permissions, in the formats that etcdctl supports.

use base::go;
use base::key::{End, prefix_end};
use prost::Message;
use proto::authpb::{Permission, permission::Type};
use proto::etcdserverpb as pb;
use proto::json as schema;

use super::fields::Fields;

/// A response that an `auth`, `user` or `role` command prints.
pub(crate) enum AuthOutput {
    Status(pb::AuthStatusResponse),
    /// A successful change: the confirmation message, and the header that is the entire response.
    Done {
        line: Vec<u8>,
        header: Option<pb::ResponseHeader>,
    },
    User {
        name: String,
        response: pb::AuthUserGetResponse,
    },
    Users(pb::AuthUserListResponse),
    Role {
        name: String,
        response: pb::AuthRoleGetResponse,
    },
    Roles(pb::AuthRoleListResponse),
}

impl AuthOutput {
    pub(super) fn protobuf(&self) -> Vec<u8> {
        match self {
            AuthOutput::Status(response) => response.encode_to_vec(),
            // All header-only responses have the same encoding.
            AuthOutput::Done { header, .. } => {
                pb::AuthUserAddResponse { header: *header }.encode_to_vec()
            }
            AuthOutput::User { response, .. } => response.encode_to_vec(),
            AuthOutput::Users(response) => response.encode_to_vec(),
            AuthOutput::Role { response, .. } => response.encode_to_vec(),
            AuthOutput::Roles(response) => response.encode_to_vec(),
        }
    }

    /// The descriptor of the message that [`AuthOutput::protobuf`] encodes.
    pub(super) fn descriptor(&self) -> &'static schema::Message {
        match self {
            AuthOutput::Status(_) => &schema::ETCDSERVERPB_AUTHSTATUSRESPONSE,
            AuthOutput::Done { .. } => &schema::ETCDSERVERPB_AUTHUSERADDRESPONSE,
            AuthOutput::User { .. } => &schema::ETCDSERVERPB_AUTHUSERGETRESPONSE,
            AuthOutput::Users(_) => &schema::ETCDSERVERPB_AUTHUSERLISTRESPONSE,
            AuthOutput::Role { .. } => &schema::ETCDSERVERPB_AUTHROLEGETRESPONSE,
            AuthOutput::Roles(_) => &schema::ETCDSERVERPB_AUTHROLELISTRESPONSE,
        }
    }

    /// Adds the fields, or returns `None` if etcdctl has no fields format for this response.
    pub(super) fn fields(&self, fields: &mut Fields<'_>) -> Option<()> {
        match self {
            AuthOutput::Status(_) | AuthOutput::User { .. } | AuthOutput::Users(_) => return None,
            AuthOutput::Done { header, .. } => fields.header(header.as_ref()),
            AuthOutput::Role { response, .. } => {
                fields.header(response.header.as_ref());
                for perm in &response.perm {
                    // etcdctl prints two spaces after the colon of this field.
                    fields.field("PermType", format_args!(" {}", type_name(perm)));
                    fields.quoted("Key", &perm.key);
                    fields.quoted("RangeEnd", &perm.range_end);
                }
            }
            AuthOutput::Roles(response) => {
                fields.header(response.header.as_ref());
                let roles: String = response
                    .roles
                    .iter()
                    .map(|role| format!(" {}", go::quote(role.as_bytes())))
                    .collect();
                fields.line(&format!("\"Roles\" :{roles}"));
            }
        }
        Some(())
    }

    pub(super) fn simple(&self) -> Vec<u8> {
        let lines = |names: &[String]| {
            names.iter().map(|name| format!("{name}\n")).collect::<String>().into_bytes()
        };
        match self {
            AuthOutput::Status(response) => format!(
                "Authentication Status: {}\nAuthRevision: {}\n",
                response.enabled, response.auth_revision
            )
            .into_bytes(),
            AuthOutput::Done { line, .. } => [line.as_slice(), b"\n"].concat(),
            AuthOutput::User { name, response } => {
                let roles: String = response.roles.iter().map(|role| format!(" {role}")).collect();
                format!("User: {name}\nRoles:{roles}\n").into_bytes()
            }
            AuthOutput::Users(response) => lines(&response.users),
            AuthOutput::Roles(response) => lines(&response.roles),
            AuthOutput::Role { name, response } => role(name, &response.perm),
        }
    }
}

fn type_name(perm: &Permission) -> String {
    match Type::try_from(perm.perm_type) {
        Ok(known) => known.as_str_name().to_owned(),
        Err(_) => perm.perm_type.to_string(),
    }
}

/// Lists the key ranges that a role may read and write.
fn role(name: &str, perms: &[Permission]) -> Vec<u8> {
    let mut out = format!("Role {name}\n").into_bytes();
    for (heading, kind) in [("KV Read:\n", Type::Read), ("KV Write:\n", Type::Write)] {
        out.extend_from_slice(heading.as_bytes());
        if name == "root" && perms.is_empty() {
            out.extend_from_slice(b"\t[, <open ended>\n");
        }
        for perm in perms {
            if perm.perm_type == kind as i32 || perm.perm_type == Type::Readwrite as i32 {
                out.extend(range(&perm.key, &perm.range_end));
            }
        }
    }
    out
}

fn range(key: &[u8], end: &[u8]) -> Vec<u8> {
    let mut out = match End::of(end) {
        End::Single => return [b"\t", key, b"\n"].concat(),
        End::Unbounded => [b"\t[", key, b", <open ended>"].concat(),
        End::Before(end) => [b"\t[", key, b", ", end, b")"].concat(),
    };
    if !key.is_empty() && prefix_end(key) == end {
        out.extend([b" (prefix ", key, b")"].concat());
    }
    out.push(b'\n');
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::print::{Format, Output, Printer};
    use cli::failure::Failure;

    fn header() -> Option<pb::ResponseHeader> {
        Some(pb::ResponseHeader { cluster_id: 7, member_id: 8, revision: 9, raft_term: 2 })
    }

    fn seen(output: &Output, format: Format) -> String {
        let printer = Printer { format, hex: false, value_only: false };
        match printer.render(output, &mut |_| panic!("the output is short")) {
            Ok(text) => String::from_utf8_lossy(&text.out).into_owned(),
            Err(Failure { code, text }) => format!("{text}exit {code}\n"),
        }
    }

    #[test]
    fn permissions_are_shown_as_ranges() {
        let perm = |kind: Type, key: &'static str, end: &'static str| Permission {
            perm_type: kind.into(),
            key: key.into(),
            range_end: end.into(),
        };
        let perm = vec![
            perm(Type::Read, "foo", ""),
            perm(Type::Write, "a", "z"),
            perm(Type::Readwrite, "/p/", "/p0"),
            perm(Type::Readwrite, "b", "\0"),
        ];
        let response = pb::AuthRoleGetResponse { header: header(), perm };
        let role = Output::Auth(AuthOutput::Role { name: "r".to_owned(), response });
        assert_eq!(
            seen(&role, Format::Simple),
            "Role r\nKV Read:\n\tfoo\n\t[/p/, /p0) (prefix /p/)\n\t[b, <open ended>\n\
             KV Write:\n\t[a, z)\n\t[/p/, /p0) (prefix /p/)\n\t[b, <open ended>\n"
        );
        let fields = seen(&role, Format::Fields);
        assert!(
            fields.ends_with(
                "\"PermType\" :  READWRITE\n\"Key\" : \"b\"\n\"RangeEnd\" : \"\\x00\"\n"
            )
        );
        assert!(seen(&role, Format::Json).contains(
            "\"perm\":[{\"key\":\"Zm9v\"},{\"permType\":1,\"key\":\"YQ==\",\"range_end\":\"eg==\"},"
        ));
    }

    #[test]
    fn what_etcdctl_has_no_form_for_is_refused() {
        let status = Output::Auth(AuthOutput::Status(pb::AuthStatusResponse {
            header: header(),
            enabled: true,
            auth_revision: 3,
        }));
        let refused = "Error: fields not supported as output format\nexit 4\n";
        assert_eq!(seen(&status, Format::Fields), refused);
        let done =
            Output::Auth(AuthOutput::Done { line: "Role r created".into(), header: header() });
        assert_eq!(
            seen(&done, Format::Table),
            "Error: table not supported as output format\nexit 4\n"
        );
        assert_eq!(seen(&done, Format::Simple), "Role r created\n");
    }
}
