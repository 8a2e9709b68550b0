// Asks for a password or a token when the port demands a login.
"use strict";

// Shows a form for each scheme among the challenges, and calls `retry` when a form is submitted.
function showLogin(challenges, retry) {
  const submit = (event, authorization) => {
    event.preventDefault();
    session.authorization = authorization;
    byId("password").value = byId("token").value = "";
    retry();
  };
  byId("basic").onsubmit = (event) => {
    const bytes = bytesOf(`${byId("user").value}:${byId("password").value}`);
    submit(event, `Basic ${btoa(String.fromCharCode(...bytes))}`);
  };
  byId("bearer").onsubmit = (event) => {
    submit(event, `Bearer ${byId("token").value.trim().replace(/^Bearer +/i, "")}`);
  };
  session.authorization = null;
  byId("basic").hidden = !challenges.includes("Basic");
  byId("bearer").hidden = !challenges.includes("Bearer");
  byId("browser").hidden = byId("log-out").hidden = true;
  byId("login").hidden = false;
  byId("login").querySelector("form:not([hidden]) input:invalid")?.focus();
}

function hideLogin() {
  byId("login").hidden = true;
  byId("browser").hidden = false;
  byId("log-out").hidden = !session.authorization;
}

// The address has the topic and the search, which the next user must not see.
byId("log-out").onclick = () => {
  history.replaceState(null, "", location.href.split("#")[0]);
  location.reload();
};
