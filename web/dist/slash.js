// Adds the final slash that the page's relative URLs need. Only the browser knows whether it is
// missing, because a proxy may change the path. The page loads this file as "?slash.js", which
// reaches the console with or without the slash.
/* global location */
if (!/\/(index\.html)?$/.test(location.pathname)) {
  location.replace(`${location.origin}${location.pathname}/${location.search}${location.hash}`);
}
