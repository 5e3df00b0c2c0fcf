// Requests a URL for each line of input, and prints the response body or the error.
package main

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"os"
	"time"
)

func main() {
	client := &http.Client{Timeout: time.Minute}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		if body, err := get(client, os.Args[1]); err != nil {
			fmt.Println(err)
		} else {
			fmt.Println(string(body))
		}
	}
}

func get(client *http.Client, url string) ([]byte, error) {
	response, err := client.Get(url)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	return io.ReadAll(response.Body)
}
