# Follows "Without TLS" of docs/tasks/root-password.md on m1. machines.sh runs it.

lose_password
n=1 DIR=m1/data
cp m1/settings m1/settings.before
follow "$PAGE_CERTIFICATES"
add_settings "$PAGE_SETTINGS"
follow "$PAGE_RESTART"
# The plain port still serves clients, and still demands a login.
[[ $(at 1 get key 2>&1 || true) = *"user name is empty"* ]]
follow "$PAGE_PASSWD" <<<a-new-long-password

mv m1/settings.before m1/settings
follow "$PAGE_RESTART"
follow "$PAGE_DELETE"
expect_new_password
[ -z "$(find . -name '*.key')" ]
