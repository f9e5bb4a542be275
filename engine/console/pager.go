package console

import (
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// rowsPerPage is the number of rows on a page of a list that grows with the installation.
const rowsPerPage = 100

// listPager describes the visible part of a list. The templates "name-filter" and
// "list-pager" show it.
type listPager struct {
	Text               string // the filter
	First, Last, Total int    // the visible rows, counted from 1, and the number of rows that match
	Previous, Next     string // links to the adjacent pages
}

// paginate returns the items that the request's "text" and "page" parameters select. An
// item matches if its name contains the text, ignoring case. If name is nil, all match.
func paginate[T any](v *userRequest, items []T, perPage int, name func(T) string) ([]T, listPager) {
	q := v.URL.Query()
	p := listPager{Text: strings.TrimSpace(q.Get("text"))}
	if text := strings.ToLower(p.Text); text != "" && name != nil {
		items = slices.DeleteFunc(slices.Clone(items), func(item T) bool { return !strings.Contains(strings.ToLower(name(item)), text) })
	}
	n, _ := strconv.Atoi(q.Get("page")) // anything else shows the first page
	n = max(1, min(n, (len(items)+perPage-1)/perPage))
	p.First, p.Last, p.Total = (n-1)*perPage+1, min(n*perPage, len(items)), len(items)
	if n > 1 {
		p.Previous = queryWith(q, "page", strconv.Itoa(n-1))
	}
	if p.Last < p.Total {
		p.Next = queryWith(q, "page", strconv.Itoa(n+1))
	}
	return items[p.First-1 : p.Last], p
}

// queryWith returns q with a leading "?", after setting one parameter. It omits empty
// parameters.
func queryWith(q url.Values, name, value string) string {
	kept := url.Values{}
	for key := range q {
		if q.Get(key) != "" && key != name {
			kept.Set(key, q.Get(key))
		}
	}
	if value != "" {
		kept.Set(name, value)
	}
	return "?" + kept.Encode()
}
