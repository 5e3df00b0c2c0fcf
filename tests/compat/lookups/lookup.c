/* Prints a line for each name: the name, and its addresses, `none` or `error`.
 * For an IPv4 address, the result is its reverse name. */
#include <arpa/inet.h>
#include <netdb.h>
#include <stdio.h>
#include <sys/socket.h>

int main(int argc, char **argv)
{
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM};
    for (int i = 1; i < argc; i++) {
        struct sockaddr_in address = {.sin_family = AF_INET};
        if (inet_pton(AF_INET, argv[i], &address.sin_addr) == 1) {
            char host[256];
            int failure = getnameinfo((struct sockaddr *)&address, sizeof address, host, sizeof host, NULL, 0, NI_NAMEREQD);
            printf("%s %s\n", argv[i], failure == 0 ? host : "error");
            continue;
        }
        struct addrinfo *list;
        int status = getaddrinfo(argv[i], NULL, &hints, &list);
        if (status != 0) {
            printf("%s %s\n", argv[i], status == EAI_NONAME ? "none" : "error");
            continue;
        }
        printf("%s", argv[i]);
        for (struct addrinfo *entry = list; entry; entry = entry->ai_next) {
            char text[64];
            status = getnameinfo(entry->ai_addr, entry->ai_addrlen, text, sizeof text, NULL, 0, NI_NUMERICHOST);
            printf(" %s", status == 0 ? text : "error");
        }
        printf("\n");
        freeaddrinfo(list);
    }
    return 0;
}
