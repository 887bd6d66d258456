package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"os/exec"
)

// All workers have the same address, so they need more connections than Consul allows one client by default.
const consulConfig = `disable_update_check = true
limits { http_max_conns_per_client = 1000 }
ports {
  http = %d
  server = %d
  serf_lan = %d
  serf_wan = -1
  dns = -1
  grpc = -1
}`

func consulCommand(binary string, members []member, i int) (*exec.Cmd, error) {
	m := members[i]
	return exec.Command(binary, "agent", "-server", "-node", m.name, "-data-dir", m.dir, "-bind", "127.0.0.1",
		"-bootstrap-expect", fmt.Sprint(len(members)),
		"-retry-join", address(members[0].extraPort), "-retry-interval", "1s",
		"-hcl", fmt.Sprintf(consulConfig, m.clientPort, m.peerPort, m.extraPort)), nil
}

// consulClient uses HTTP/1.1, so each request in progress has a connection of its own.
type consulClient struct {
	http *http.Client
	url  string
}

func connectConsul(address string) (client, error) {
	transport := &http.Transport{MaxIdleConnsPerHost: workers, DisableCompression: true}
	return consulClient{&http.Client{Transport: transport}, "http://" + address + "/v1/kv"}, nil
}

func (c consulClient) call(ctx context.Context, method, path string, body []byte) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, method, c.url+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	response, err := c.http.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	content, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", response.Status, content)
	}
	return content, err
}

func (c consulClient) put(ctx context.Context, key string) error {
	_, err := c.call(ctx, http.MethodPut, key, value)
	return err
}

func (c consulClient) get(ctx context.Context, key string) error {
	found, err := c.call(ctx, http.MethodGet, key+"?consistent&raw", nil)
	if err != nil {
		return err
	}
	return checkValue(found)
}
