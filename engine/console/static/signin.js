// A sign-in link from `penstock ui` has its secret in the URL fragment, which is never sent to a server or logged.
(() => {
  const secret = location.hash.slice(1), token = document.getElementById('token')
  if (!secret || !token) return
  history.replaceState(null, '', location.pathname + location.search)
  token.value = secret
  token.form.submit()
})()
